"""Builds a run's `SetupRecord` from what its cluster started."""

from __future__ import annotations

import re
import shlex
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.records.node_files import FIXED_HOMES_PATH
from splitbrain.harness.run.named_files import SETUP_SUFFIXES, SHELL_SUFFIXES, collect_named_files
from splitbrain.harness.store import redaction, setup_record
from splitbrain.harness.store.setup_record import NodeSetup, SetupRecord
from splitbrain.harness.support.secrecy import Secrets
from splitbrain.harness.systems.described.actions import Action
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.outline import format_action, format_requests
from splitbrain.harness.systems.described.service import Service
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.test import Test
from splitbrain.harness.workload_profile import get_profile
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.harness.worlds.real.launches import FILE_BYTES_MAX, Launch, LaunchLog
from splitbrain.harness.worlds.services import SupervisingCluster

_KEYS_WITHOUT_FILES = frozenset(
    {
        "name",
        "request",
        "body",
        "value",
        "manifests",
        "share",
        "tls",
        "client",
        "settings",
        "logs",
        "findings",
        "hunt",
        "save",
    }
)
"""The keys of a system file that name nothing to publish. The client comes from the run's options."""
_SECRET_FILE = re.compile(r"secret|credential|passw|(?<![a-z])(?:tokens?|keys?|keyring)\.", re.IGNORECASE)


def get_description(test: Test) -> Description:
    """Return the test's system file, which is empty for any other adapter."""
    return test.system.description if isinstance(test.system, DescribedSystem) else Description()


def get_launch_log(cluster: Cluster) -> LaunchLog | None:
    return log if isinstance(log := getattr(cluster, "launch_log", None), LaunchLog) else None


def write_setup_record(directory: Path, test: Test, cluster: Cluster, secrets: Secrets) -> None:
    """Write setup.json for a closed cluster, unless nothing is known. Raises StoreError and OSError."""
    description = get_description(test)
    if (log := get_launch_log(cluster)) is None:
        if not description.file:
            return
        log = LaunchLog()
    here = _get_directory(description)
    client = [*map(str, test.options.client or ())]
    commands = [" ".join(client), *(_list_commands(log, description) if here else ())]
    if client and here is None:
        here = Path.cwd()
    named = collect_named_files(here, commands) if here else {}
    files = {**named, **collect_files(log, description, directory)}
    requests = format_requests(test.system, get_profile(test.workload))

    def clean(text: str) -> str:
        text = secrets.hide_source(text).encode(errors="replace").decode()
        homes = [directory.resolve() / "nodes", Path(FIXED_HOMES_PATH)]
        return redaction.shorten_paths(text, [*homes, *filter(None, [here])])

    def describe_action(action: Action, node: str) -> str:
        return clean(format_action(action, _list_values(test, cluster, node)))

    def describe_step(action: Action) -> tuple[str, str]:
        node = action.service or test.options.client_nodes[0]
        return node, describe_action(action, node)

    def describe_node(node: str, launches: Sequence[Launch]) -> NodeSetup:
        lines = [(one.is_preparation, clean(_format_command(one, secrets))) for one in launches]
        services = (
            service for service in description.start_order if node in service.hosts or not service.name
        )
        service = max(services, key=lambda found: found.name, default=Service())
        policy = service.restart
        if log.project_files and isinstance(cluster, SupervisingCluster):
            supervision = cluster.get_supervision(node)
            policy = supervision.policy if supervision else None
        return NodeSetup(
            user=service.user or "",
            restart=policy.condition if policy else "",
            ready=[describe_action(action, node) for action in service.ready],
            after_start=[describe_action(action, node) for action in service.after_start],
            address=_find_address(cluster, node),
            image=launches[-1].image,
            preparations=[line for is_preparation, line in lines if is_preparation],
            starts=[line for is_preparation, line in lines if line and not is_preparation],
        )

    record = SetupRecord(
        program=str(test.system.name),
        nodes={node: describe_node(node, launches) for node, launches in log.by_node.items()},
        system_file=clean(description.text),
        files={name: clean(text) for name, text in files.items() if _is_publishable(Path(name))},
        requests={
            name: [*map(clean, lines)]
            for name, lines in requests.items()
            if not client or get_profile(test.workload).drives_application
        },
        steps=[*map(describe_step, description.setup)],
        client=clean(_format_command(Launch(client, {}), secrets)),
    )
    store.write(directory / setup_record.FILE, record)


def _is_publishable(file: Path) -> bool:
    # No rule finds every secret in a program's source or in a shell script, so those stay private.
    return file.suffix in SETUP_SUFFIXES - SHELL_SUFFIXES and not _SECRET_FILE.search(file.name)


def _list_values(test: Test, cluster: Cluster, node: str) -> Mapping[str, object]:
    if isinstance(test.system, DescribedSystem):
        with suppress(SetupError, KeyError, ValueError):  # the node may never have existed
            return test.system.get_context(cluster, test.options).list_values(node)
    return {}


def _get_directory(description: Description) -> Path | None:
    return Path(description.file).absolute().parent if description.file else None


def _find_address(cluster: Cluster, node: str) -> str:
    with suppress(SetupError, KeyError):
        return cluster.address(node)
    return ""


def _format_command(launch: Launch, secrets: Secrets) -> str:
    def quote(word: object) -> str:
        # Quoting first could change a secret, which would then not be found.
        return shlex.quote(secrets.hide_values(str(word)))

    return " ".join([*(f"{name}={quote(one)}" for name, one in launch.env.items()), *map(quote, launch.argv)])


def collect_files(
    log: LaunchLog, description: Description, run: Path, *, of_all_nodes: bool = False
) -> Mapping[str, str]:
    """Return the Compose files, those beside the system file that a command names, and the nodes' own."""
    here, homes, found = _get_directory(description), run / "nodes", dict[str, bytes]()
    for path in log.project_files:
        if data := _read_small_file(path):
            found[str(path.relative_to(here)) if here and path.is_relative_to(here) else path.name] = data
    if here is not None:
        named = collect_named_files(here, _list_commands(log, description))
        found.update({name: text.encode() for name, text in named.items()})
    written = {**log.files}
    for node, launches in log.by_node.items():  # a command may have generated them
        words = " ".join(word for launch in launches for word in (*launch.argv, *launch.env.values()))
        on_disk = (path for path in (homes / node).glob("data/*") if path.name in words)  # the rest is data
        for path in (*(homes / node).glob("*"), *on_disk):
            if path.suffix in SETUP_SUFFIXES and not path.is_symlink() and (data := _read_small_file(path)):
                written.setdefault((node, str(path.relative_to(homes / node))), data)
    owners: dict[str, str] = {}
    for (node, name), data in sorted(written.items()):
        if of_all_nodes or owners.setdefault(name, node) == node:  # the replicas' files differ little
            found[f"nodes/{node}/{name}"] = data
    return {
        name: data.decode(errors="replace")
        for name, data in found.items()
        if Path(name).suffix in SETUP_SUFFIXES
    }


def _read_small_file(path: Path) -> bytes:
    with suppress(OSError):
        if path.is_file() and path.stat().st_size <= FILE_BYTES_MAX:
            return path.read_bytes()
    return b""


def _list_commands(log: LaunchLog, description: Description) -> Iterator[str]:
    yield from _list_written_commands(tomllib.loads(description.text))
    for launch in (one for launches in log.by_node.values() for one in launches):
        yield " ".join([*(f"{name}={value}" for name, value in launch.env.items()), *map(str, launch.argv)])


def _list_written_commands(value: object) -> Iterator[str]:
    """Yield the commands in a part of a system file. The launch log lacks those after a node's start."""
    if isinstance(value, dict):
        for name, item in value.items():
            if name not in _KEYS_WITHOUT_FILES:
                yield from _list_written_commands(item)
    elif isinstance(value, list):
        for item in value:
            yield from _list_written_commands(item)
    elif isinstance(value, str):
        yield value
