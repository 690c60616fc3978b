"""Prepares the storage of a Compose run on the engine: makes the private copies, and guards what is shared.

The copies are in one volume with the run's label, so they are removed with the project.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Mapping, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import Any

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker import copier, images
from splitbrain.harness.worlds.docker.engine import RUN, Engine, format_resource_name
from splitbrain.harness.worlds.docker.isolation import PrivateCopy, get_bound_directory

_NOTES: Mapping[copier.Outcome, str] = {
    "copied": "the run gets a private copy",
    "changing": "the run gets a private copy, which may be inconsistent because the files kept changing",
    "missing": "it does not exist, so the run gets a private empty directory",
}
_OBSTACLES: Mapping[copier.Outcome, str] = {
    "special": "a socket or a device is mounted from it",
    "symlink": "a symbolic link in it is mounted",
    "too large": f"it has more than {copier.BYTES_MAX >> 30} GiB",
}


def make_private_copies(
    engine: Engine, own: images.Image, run: str, copies: Sequence[PrivateCopy], store: Path
) -> tuple[str, list[str]]:
    """Make the copies, without the directory `store`. Raises SetupError.

    Return their directory on the engine's host, and a sentence on each.
    """
    with engine.translate_errors("copy the project's files"):
        volume = engine.api.create_volume(format_resource_name(run, "copies"), labels={RUN: run})
        mounts = [_describe_source(engine, number, one.source) for number, one in enumerate(copies)]
        mounts = [one for one in mounts if one["Type"] == "volume" or _has_source(engine, own, run, one)]
    arguments = [
        {"mounted": [path for _, path in one.mounts], "skipped": _list_skipped(one, store)} for one in copies
    ]
    host = {
        "mounts": [*mounts, {"Type": "volume", "Source": volume["Name"], "Target": copier.COPIES}],
        "network_mode": "none",
        "security_opt": ["label=disable"],
        "auto_remove": False,  # it keeps `docker volume prune` off the copies
    }
    command = own.build_module_command("copier", json.dumps(arguments))
    attached = engine.start_container(run, "copier", own.name, command, host=host)
    try:
        outcomes = list(zip((one.source for one in copies), json.loads(attached.read_line()), strict=True))
    except EOFError:
        why = attached.stderr_tail.decode(errors="replace").strip().rpartition("\n")[2]
        raise _refuse(",".join(one.source for one in copies), why) from None
    finally:
        attached.close_and_wait()
    for source, outcome in outcomes:
        if outcome in _OBSTACLES:
            raise _refuse(source, _OBSTACLES[outcome])
    return volume["Mountpoint"], [f"{source}: {_NOTES[outcome]}" for source, outcome in outcomes]


def _refuse(source: str, why: str) -> SetupError:
    return SetupError(
        f"{source} cannot be copied for the run: {why}. Mount a named volume instead in an override file, "
        f"or let the run use the original with --share={source}"
    )


def _describe_source(engine: Engine, number: int, source: str) -> dict[str, Any]:
    mount = {"Type": "bind", "Source": source, "Target": f"{copier.SOURCES}/{number}", "ReadOnly": True}
    if os.path.isabs(source):
        return mount
    engine.api.inspect_volume(source)  # mounting a missing volume would create it
    return {**mount, "Type": "volume", "VolumeOptions": {"NoCopy": True}}


def _has_source(engine: Engine, own: images.Image, run: str, mount: Mapping[str, Any]) -> bool:
    """Return whether the source of a bind mount exists for the engine, which may see other files."""
    host = engine.api.create_host_config(mounts=[mount], network_mode="none")
    try:
        made = engine.api.create_container(own.name, ["true"], labels={RUN: run}, host_config=host)
    except OSError as error:  # the base class of the SDK's APIError
        if getattr(error, "status_code", None) != HTTPStatus.BAD_REQUEST:
            raise
        return False
    engine.remove_container(made["Id"])
    return True


def _list_skipped(private: PrivateCopy, store: Path) -> list[str]:
    is_mounted = any(Path(private.source, path).is_relative_to(store) for _, path in private.mounts)
    if is_mounted or not store.is_relative_to(private.source):
        return []
    return [str(store.relative_to(private.source))]


def _list_storage(engine: Engine, entry: str) -> list[str]:
    """Return the paths and volumes that an entry of `Isolation.shared_storage` stands for."""
    if not entry.startswith("container:"):
        return [entry]
    mounts = engine.api.inspect_container(entry.removeprefix("container:"))["Mounts"]
    return [
        source for mount in mounts if mount["RW"] and (source := mount.get("Name") or mount.get("Source"))
    ]


def check_storage_is_idle(engine: Engine, file: str, shared: Sequence[str]) -> None:
    """Raise SetupError if one of the user's running containers uses one of the `shared` paths or volumes."""
    with engine.translate_errors("list containers and volumes"):
        running = [one for one in engine.api.containers() if RUN not in (one["Labels"] or {})]
        options = {one["Name"]: one.get("Options") or {} for one in engine.api.volumes()["Volumes"] or ()}
        shared = [name for entry in shared for name in _list_storage(engine, entry)]

    def locate(name: str) -> Path:
        name = get_bound_directory(options.get(name, {})) or name
        return Path(os.path.realpath(name) if os.path.isabs(name) else name)

    def list_conflicts(mount: Mapping[str, Any]) -> Iterator[str]:
        if source := mount.get("Name") or mount.get("Source"):
            used = locate(source)
            for name in shared:
                if used.is_relative_to(locate(name)) or (mount["RW"] and used in locate(name).parents):
                    yield name

    for container in running:
        for name in (one for mount in container["Mounts"] for one in list_conflicts(mount)):
            raise SetupError(
                f"{file} can write to {name}, which the container {container['Names'][0].removeprefix('/')} "
                "is using: stop that, or leave it out of --share"
            )
