"""Finds the processor quota of this process, in either version of cgroups (cgroups(7))."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

MEMBERSHIP = Path("/proc/self/cgroup")


@dataclass(frozen=True)
class Quota:
    """The limit of one cgroup."""

    cores: float
    period_seconds: float
    directory: Path
    accounting: Path | None = None
    """The same cgroup under version 1's controller `cpuacct`, if this process is in it."""

    def read_used_seconds(self) -> float:
        """Return the cgroup's processor time, divided by the cores that it may use; 0 if that is unknown."""
        with suppress(OSError, ValueError):
            if self.accounting is not None:
                return int((self.accounting / "cpuacct.usage").read_text()) / 1e9 / self.cores
        with suppress(OSError, ValueError, KeyError):
            counters = dict(map(str.split, (self.directory / "cpu.stat").read_text().splitlines()))
            if "usage_usec" in counters:
                return int(counters["usage_usec"]) / 1e6 / self.cores
            return int(counters["nr_throttled"]) * self.period_seconds  # in these, it used the whole quota
        return 0.0


def find_quota(root: Path) -> Quota | None:
    """Return the lowest quota of this process's cgroup and its parents. `root` has the cgroup file systems.

    Of equal quotas it is the outermost, which the other cgroups below it use too.
    """
    return min(_list_quotas(root), key=lambda one: one.cores, default=None)


def _list_quotas(root: Path) -> Iterator[Quota]:
    for directory in _list_cgroups(root, "").values():
        with suppress(OSError, ValueError):  # the quota is "max" if there is none
            quota, period = map(int, (directory / "cpu.max").read_text().split())
            yield Quota(quota / period, period / 1e6, directory)
    accounting = _list_cgroups(root, "cpuacct")
    for name, directory in _list_cgroups(root, "cpu").items():
        with suppress(OSError, ValueError):
            quota, period = (int((directory / f"cpu.cfs_{x}_us").read_text()) for x in ("quota", "period"))
            if quota > 0:
                yield Quota(quota / period, period / 1e6, directory, accounting.get(name))


def _list_cgroups(root: Path, controller: str) -> dict[tuple[str, ...], Path]:
    """Return the directories of this process's cgroup and its visible parents by path, the outermost first.

    The controller of version 2 is "".
    """
    mount, parts = root / controller, tuple[str, ...]()
    with suppress(OSError, ValueError):
        for _, controllers, path in (line.split(":", 2) for line in MEMBERSHIP.read_text().splitlines()):
            if controller in controllers.split(",") and ".." not in PurePosixPath(path).parts:
                mount = mount if mount.exists() else root / controllers
                parts = PurePosixPath(path).parts[1:]
    # A container without a cgroup namespace knows the whole path, but only its own cgroup is mounted.
    top = next((at for at in range(len(parts)) if os.path.isdir(mount.joinpath(*parts[at:]))), len(parts))
    return {parts[:end]: mount.joinpath(*parts[top:end]) for end in range(top, len(parts) + 1)}
