"""Removes what runs left on hosts, and nothing else.

A run that ends takes along all but the files that the next one needs again; one that is killed is cleaned up
after by its keepers. Which hosts ever had a run of this user's is written down here, so that
`splitbrain clean --machines` finds them.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote

import msgspec

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.ssh import program, upload
from splitbrain.harness.worlds.ssh.connection import Lost, Remote
from splitbrain.harness.worlds.ssh.hosts import Host, library
from splitbrain.harness.worlds.ssh.program import Order


def _notebook() -> Path:
    """A file for each host: several runs may write at once."""
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state", "splitbrain/hosts")


def _page(host: Host) -> Path:
    return _notebook() / f"{quote(f'{host.user}@{host.hostname}:{host.port}', safe='@:')}.json"


def remember(host: Host) -> None:
    """Once it has answered, and before anything is done to it. Raises OSError."""
    page = _page(host)
    page.parent.mkdir(parents=True, exist_ok=True)
    new = page.with_name(f".{page.name}.{os.getpid()}")
    new.write_bytes(msgspec.json.format(msgspec.json.encode(host)) + b"\n")
    new.replace(page)


def clean(chosen: Sequence[Host] | None, tell: Callable[[str], None]) -> Iterator[str]:
    """Remove it from these hosts, or from all that are known; tells each thing. SetupError for those that do
    not answer."""
    failures = []
    pages = sorted(_notebook().glob("*.json")) if chosen is None else map(_page, chosen)
    for number, page in enumerate(pages):
        try:
            host = msgspec.json.decode(page.read_bytes(), type=Host) if chosen is None else chosen[number]
        except (OSError, msgspec.DecodeError) as error:
            failures.append(f"{page} cannot be read: {error}")
            continue
        library()
        remote = Remote(host.name, host)
        tell(f"looking at {host.name} ({host.user}@{host.hostname}:{host.port})")
        try:
            for removed in program.begin(remote, _sweep, lambda line: None).hear():
                yield f"{removed} of {host.name}"
            page.unlink(missing_ok=True)
        except (SetupError, Lost) as error:
            failures.append(str(error) if isinstance(error, SetupError) else f"{remote}: {error}")
        finally:
            remote.close()
    if failures:
        raise SetupError(
            f"{'; '.join(failures)} (of a host that is no more: remove its file in {_notebook()})"
        )


def _sweep(there: Mapping[str, Any]) -> Order:
    return Order([upload.harness()], "splitbrain.harness.worlds.ssh.sweep")
