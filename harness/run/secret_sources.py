"""Collects a run's secrets from all their sources, as they become known. Add a new source here.

A world or an adapter that reads a secret which no source here has calls `secrecy.note_secrets`.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.run.setup_record import collect_files, get_description, get_launch_log
from splitbrain.harness.store import redaction
from splitbrain.harness.store.checkouts import is_common_directory, iter_enclosing
from splitbrain.harness.store.secret_index import FingerprintWriter
from splitbrain.harness.support.secrecy import Secrets, context, process
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster
from splitbrain.harness.worlds.real.launches import LaunchLog

_KEY_FILE = re.compile(r"secret|passw|cookie|token|key(?:file)?$|key\.", re.IGNORECASE)
_DOTENV_TEMPLATES = (".example", ".sample", ".template", ".dist")
_DOTENV_BYTES_MAX = 1 << 20


def _list_dotenv_files(directory: Path) -> list[Path]:
    """Return the files of variables in a project's directory, and in those directly below it."""
    patterns = ["*.env", ".env.*"]
    if not is_common_directory(directory):  # or its subdirectories are other projects
        patterns += [f"*/{pattern}" for pattern in patterns]
    return [path for pattern in patterns for path in directory.glob(pattern)]


def list_dotenv_secrets(starts: Iterable[Path]) -> Iterator[str]:
    """Yield the values of the `.env` files around these directories, which a program may load by itself."""
    for directory in dict.fromkeys(one for start in starts for one in iter_enclosing(start)):
        for path in _list_dotenv_files(directory):
            with suppress(OSError):
                if path.is_file() and path.suffix not in _DOTENV_TEMPLATES:
                    with path.open(encoding="utf-8-sig", errors="replace") as file:
                        yield from context.list_dotenv_secrets(file.read(_DOTENV_BYTES_MAX))


class SecretCollector:
    """Fills the `secrets` of a run, and keeps the run's index of them up to date in case it is killed."""

    def __init__(self, test: Test, directory: Path) -> None:
        self._test, self._directory = test, directory
        self._description = get_description(test)
        self._writer = FingerprintWriter(directory)
        self._credential_count = 0
        self._texts: set[str] = set()
        names = self._list_public_names()
        self.secrets = Secrets(public=[str(directory.resolve()), *names])
        process.note_public(names)
        process.remember_run(directory, self.secrets)
        self._add(redaction.list_option_secrets(test.options), self._list_secrets_in_own_code())
        self._add(context.list_secrets(self._description.text), self._list_dotenv_secrets())
        self.update(None)

    def update(self, cluster: Cluster | None) -> None:
        """Add what is known by now. The cluster may be closed."""
        if cluster is not None and (log := get_launch_log(cluster)) is not None:
            # The password "postgres" is hidden only in its place. Gaps in an image's name would give it away.
            launches = (one for some in log.by_node.values() for one in some)
            programs = (Path(str(word)).name for one in launches for word in (one.image, *one.argv[:1]))
            self.secrets.add_public([*log.by_node, *programs])
            self._add(self._list_launched_secrets(log), context.list_inherited_secrets(os.environ))
        self._add(process.get_noted_secrets().values)
        self.add_saved_values()
        with suppress(OSError):  # the nodes' directory may not exist yet
            redaction.keep_private_options(self._directory, self._test.options, self.secrets)

    def end_setup(self, cluster: Cluster) -> None:
        """Update, and note where the logs have secrets so far. Programs print settings as they start."""
        self.update(cluster)
        self._writer.add_positions(self.secrets)

    def add_saved_values(self) -> None:
        """Add the credentials of a system file. This is fast enough to call after each operation."""
        if len(values := self._description.credentials.values) > self._credential_count:
            self._add(values[self._credential_count :])
            self._credential_count = len(values)

    def _add(self, *sources: Iterator[str] | list[str]) -> None:
        count = len(self.secrets.values)
        for values in sources:
            self.secrets.add(values)
        self._writer.add(self.secrets.values[count:])

    def _list_public_names(self) -> list[str]:
        test, roles = self._test, self._test.options.roles
        names = [test.name, test.system.name, *test.nodes, *roles.requests_to, *roles.services]
        if (invariant := self._description.invariant) is not None:  # a failure is named after its check
            names += [*invariant.submissions, *invariant.checks]
        return [*map(str, (Path.cwd(), self._description.file, *names))]

    def _list_dotenv_secrets(self) -> Iterator[str]:
        starts = [Path.cwd()]
        if self._description.file:
            starts.append(Path(self._description.file).absolute().parent)
        return list_dotenv_secrets(starts)

    def _list_secrets_in_own_code(self) -> Iterator[str]:
        for name, part in ((store.ADAPTER, self._test.system), (store.WORKLOAD, self._test.workload)):
            if not type(part).__module__.startswith("splitbrain."):
                with suppress(OSError):
                    yield from context.list_quoted_secrets(
                        (self._directory / name).read_text(errors="replace")
                    )

    def _list_launched_secrets(self, log: LaunchLog) -> Iterator[str]:
        launches = [one for some in log.by_node.values() for one in some]
        files: Mapping[str, str] = collect_files(log, self._description, self._directory, of_all_nodes=True)
        variables = {*log.variables, *(pair for one in launches for pair in one.env.items())}
        assignments = (shlex.quote(f"{name}={value}") for name, value in variables)
        commands = (shlex.join(map(str, one.argv)) for one in launches)
        for text in {*files.values(), *commands, *assignments} - self._texts:
            self._texts.add(text)
            yield from context.list_secrets(text, redaction.list_option_build_ids(self._test.options))
        for (_, name), data in log.files.items():
            if _KEY_FILE.search(name) and Path(name).suffix not in redaction.CONFIG_SUFFIXES:
                yield data.decode(errors="replace")
