"""Builds a run's `SetupRecord` from what its cluster started, and hides the secrets in it.

A secret is known by its value if a system file or a setting has it. Others are recognised by their context
(`harness.store.redaction`), and are then hidden wherever else they stand.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.store import redaction, setup_record
from splitbrain.harness.store.setup_record import NodeSetup, SecretPosition, SetupRecord
from splitbrain.harness.systems.described.credentials import Credentials
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.outline import format_requests
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.harness.worlds.real.launches import FILE_BYTES_MAX, Launch, LaunchLog

_SUFFIXES = redaction.CONFIG_SUFFIXES | {".sh", ".sql"}
_SECRET_FILE = re.compile(r"secret|credential|passw|(?<![a-z])(?:tokens?|keys?|keyring)\.", re.IGNORECASE)
_TAIL_BYTES = 12
_SEARCH_BYTES_MAX = 1 << 28


def write_setup_record(directory: Path, test: Test, cluster: Cluster) -> None:
    """Write setup.json for a closed cluster, unless nothing is known. Raises StoreError and OSError."""
    description = test.system.description if isinstance(test.system, DescribedSystem) else Description()
    if not isinstance(log := getattr(cluster, "launch_log", None), LaunchLog):
        if not description.file:
            return
        log = LaunchLog()
    here = Path(description.file).absolute().parent if description.file else None
    files, requests = (
        _collect_files(log, here, directory / "nodes"),
        format_requests(test.system, test.workload.name),
    )
    credentials = _collect_secrets(test, description, log, files.values())

    def clean(text: str) -> str:
        text = redaction.redact_source(credentials.hide(text)).encode(errors="replace").decode()
        return redaction.shorten_paths(text, [directory.resolve() / "nodes", *filter(None, [here])])

    def describe_node(node: str, launches: Sequence[Launch]) -> NodeSetup:
        lines = [(one.is_preparation, clean(_format_command(one, credentials))) for one in launches]
        return NodeSetup(
            address=_find_address(cluster, node),
            image=launches[-1].image,
            preparations=[line for is_preparation, line in lines if is_preparation],
            starts=[line for is_preparation, line in lines if line and not is_preparation],
        )

    record = SetupRecord(
        program=str(test.system.name),
        nodes={node: describe_node(node, launches) for node, launches in log.by_node.items()},
        system_file=clean(description.text),
        files={name: clean(text) for name, text in files.items()},
        requests={name: [*map(clean, lines)] for name, lines in requests.items() if not test.options.client},
        secrets=_locate_secrets(directory, credentials.texts),
    )
    store.write(directory / setup_record.FILE, record)


def _collect_secrets(
    test: Test, description: Description, log: LaunchLog, files: Iterable[str]
) -> Credentials:
    """Return the values that are hidden wherever they stand."""
    launches = [one for some in log.by_node.values() for one in some]
    settings = [
        *(test.options.extra or {}).items(),
        *(one.partition("=")[::2] for one in test.options.upgrade_to),
    ]
    assignments = (shlex.quote(f"{name}={value}") for name, value in (*settings, *log.variables))
    found = Credentials()
    for text in (description.text, *files, *map(_format_command, launches), *assignments):
        found.add(redaction.list_secrets(text), is_secret=True)
    for name, value in settings:
        is_hidden = redaction.redact_setting(name, str(value)) == redaction.HIDDEN
        found.add(value if is_hidden else redaction.list_secrets(str(value)), is_secret=True)
    # The password "postgres" is hidden only in its place. Gaps in the names of nodes would give it away.
    names = [
        test.system.name,
        *test.nodes,
        *(word for one in launches for word in (one.image, *one.argv[:1])),
    ]
    public = {*re.findall("[a-z]+", " ".join(Path(str(one)).name for one in names))}
    return Credentials({*description.credentials.texts, *found.texts} - public)


def _find_address(cluster: Cluster, node: str) -> str:
    with suppress(SetupError, KeyError):
        return cluster.address(node)
    return ""


def _format_command(launch: Launch, credentials: Credentials | None = None) -> str:
    def quote(word: object) -> str:
        # Quoting first could change a secret, which would then not be found.
        return shlex.quote(credentials.hide(str(word)) if credentials else str(word))

    return " ".join([*(f"{name}={quote(one)}" for name, one in launch.env.items()), *map(quote, launch.argv)])


def _collect_files(log: LaunchLog, here: Path | None, homes: Path) -> Mapping[str, str]:
    """Return the Compose files, those beside the system file that a command names, and the nodes' own."""
    found: dict[str, bytes] = {}
    for path in [*log.project_files, *(_list_named_files(log, here) if here else ())]:
        if data := _read_small_file(path):
            found[str(path.relative_to(here)) if here and path.is_relative_to(here) else path.name] = data
    written = {**log.files}
    for node in log.by_node:  # a command may have generated them
        for path in (homes / node).glob("*"):
            if path.suffix in _SUFFIXES and not path.is_symlink() and (data := _read_small_file(path)):
                written.setdefault((node, path.name), data)
    owners: dict[str, str] = {}
    for (node, name), data in sorted(written.items()):
        if owners.setdefault(name, node) == node:  # the replicas' files differ little
            found[f"nodes/{node}/{name}"] = data
    return {
        name: data.decode(errors="replace")
        for name, data in found.items()
        if Path(name).suffix in _SUFFIXES and not _SECRET_FILE.search(Path(name).name)
    }


def _read_small_file(path: Path) -> bytes:
    with suppress(OSError):
        if path.is_file() and path.stat().st_size <= FILE_BYTES_MAX:
            return path.read_bytes()
    return b""


def _list_named_files(log: LaunchLog, here: Path) -> Iterator[Path]:
    for launch in (one for launches in log.by_node.values() for one in launches):
        for word in map(str, (*launch.argv, *launch.env.values())):
            for name in re.findall(rf"{re.escape(str(here))}/([^\s,;:'\"]+)", word):
                if Path(name).suffix in _SUFFIXES and {"..", "nodes"}.isdisjoint(Path(name).parts):
                    yield here / name


def _locate_secrets(directory: Path, secrets: Sequence[str]) -> list[SecretPosition]:
    """Find the secrets in one pass, by their ends. Each operation may have saved a long token."""
    by_tail: dict[bytes, set[bytes]] = {}
    for secret in secrets:
        for line in filter(bytes.strip, secret.encode(errors="replace").splitlines()):  # as a report quotes
            by_tail.setdefault(line[-_TAIL_BYTES:], set()).add(line[-setup_record.SECRET_BYTES_MAX :])
    if not by_tail:
        return []
    import re2

    options = re2.Options()
    options.encoding, options.longest_match = re2.Options.Encoding.LATIN1, True
    options.max_mem, options.log_errors = _SEARCH_BYTES_MAX, False
    pattern = re2.compile(b"|".join(map(re2.escape, sorted(by_tail))), options)
    positions: dict[bytes, SecretPosition] = {}
    for name, path in setup_record.list_quotable_files(directory).items():
        data, start = path.read_bytes(), -1
        while match := pattern.search(data, start + 1):
            start = match.start()
            for end in range(match.end(), start, -1):
                for line in by_tail.get(data[start:end], ()):
                    if line not in positions and data.endswith(line, 0, end):
                        positions[line] = SecretPosition(name, end - len(line), len(line))
    return [*positions.values()]
