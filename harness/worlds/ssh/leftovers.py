"""Removes the leftovers of runs from hosts, and nothing else.

A run that ends removes everything except the upload cache. After a killed run, the watchdogs do that. This
module records each host that the user has run on, so that `splitbrain clean --machines` can find it.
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
from splitbrain.harness.worlds.ssh.connection import ConnectionLost, SshConnection
from splitbrain.harness.worlds.ssh.hosts import Host, import_paramiko
from splitbrain.harness.worlds.ssh.program import LaunchPlan


def _get_used_hosts_directory() -> Path:
    """Return the local directory in which runs record the hosts that they use.

    It has one file per host, because several runs may write at once.
    """
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state", "splitbrain/hosts")


def _get_host_record_path(host: Host) -> Path:
    return (
        _get_used_hosts_directory() / f"{quote(f'{host.user}@{host.hostname}:{host.port}', safe='@:')}.json"
    )


def record_host(host: Host) -> None:
    """Record that a run uses this host, so that `remove_leftovers` can find it later.

    Call this after the host has responded, and before changing anything on it. Raises OSError if the record
    cannot be written.
    """
    record = _get_host_record_path(host)
    record.parent.mkdir(parents=True, exist_ok=True)
    new = record.with_name(f".{record.name}.{os.getpid()}")
    new.write_bytes(msgspec.json.format(msgspec.json.encode(host)) + b"\n")
    new.replace(record)


def remove_leftovers(chosen: Sequence[Host] | None, tell: Callable[[str], None]) -> Iterator[str]:
    """Remove what killed runs have left on hosts, and yield a description of each item.

    This cleans the `chosen` hosts, or by default all that `record_host` has recorded. Raises SetupError at
    the end if any host was unreachable.
    """
    failures = []
    records = (
        sorted(_get_used_hosts_directory().glob("*.json"))
        if chosen is None
        else map(_get_host_record_path, chosen)
    )
    for number, record in enumerate(records):
        try:
            host = msgspec.json.decode(record.read_bytes(), type=Host) if chosen is None else chosen[number]
        except (OSError, msgspec.DecodeError) as error:
            failures.append(f"{record} cannot be read: {error}")
            continue
        import_paramiko()
        remote = SshConnection(host.name, host)
        tell(f"looking at {host.name} ({host.user}@{host.hostname}:{host.port})")
        try:
            for removed in program.start(remote, _make_cleanup_launch_plan, lambda line: None).read_json():
                yield f"{removed} of {host.name}"
            record.unlink(missing_ok=True)
        except (SetupError, ConnectionLost) as error:
            failures.append(str(error) if isinstance(error, SetupError) else f"{remote}: {error}")
        finally:
            remote.close()
    if failures:
        raise SetupError(
            f"{'; '.join(failures)} (if a host no longer exists, remove its file in "
            f"{_get_used_hosts_directory()})"
        )


def _make_cleanup_launch_plan(host_description: Mapping[str, Any]) -> LaunchPlan:
    return LaunchPlan([upload.bundle_harness_for_upload()], "splitbrain.harness.worlds.ssh.sweep")
