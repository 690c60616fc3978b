"""Removes the leftovers of killed runs from a Docker engine, and nothing else.

A run's containers exit with the harness. Its network remains, and so do containers that were created but
never started. If the hub was killed before it could heal, cuts remain too, and adopted containers may be
stopped or paused. A run counts as alive while its hub is running. A hub that was just created may be about to
start.
"""

from __future__ import annotations

import json
import os
import tarfile
import time
import uuid
from collections.abc import Iterator
from datetime import datetime
from typing import Any

from splitbrain.harness.worlds.docker import faults, images
from splitbrain.harness.worlds.docker.engine import ADOPTED, HUB, IMAGE, RUN, Engine

_NAMELESS = "<none>:<none>"
"""The tag that older engines report for the image of an unfinished build."""

_STARTING_SECONDS = 10.0
"""The longest time from the creation of a container to its start, on a busy machine."""


def remove_leftovers(engine: Engine) -> Iterator[str]:
    """Remove the containers, networks, volumes and firewall rules of killed runs, and yield a description of
    each.

    If no run is in progress, this also removes splitbrain's images that no container uses.
    """
    with engine.translate_errors("remove what is left of killed runs"):
        # List the live runs last, so that a run which has just started is not taken for dead.
        containers, networks = _list_containers(engine), engine.api.networks(filters={"label": RUN})
        volumes = engine.api.volumes(filters={"label": RUN})["Volumes"] or ()
        alive = _find_live_runs(engine)
        for container in containers:
            if container["Labels"][RUN] not in alive:
                if ADOPTED in container["Labels"]:
                    yield from _undo_faults(engine, container["Id"])
                engine.remove_container(container["Id"])
                yield f"container {container['Names'][0].removeprefix('/')}"
        for network in networks:
            if network["Labels"][RUN] not in alive and engine.remove_network(network["Id"]):
                yield f"network {network['Name']}"
        for volume in volumes:
            if volume["Labels"][RUN] not in alive:
                engine.api.remove_volume(volume["Name"])
                yield f"volume {volume['Name']}"
        if engine.api.images(
            filters={"label": images.LOADER_LABEL}
        ):  # otherwise no run has ever used this engine
            yield from _remove_leftover_firewall_rules(engine)
        if not _find_live_runs(engine):
            for image in engine.api.images(filters={"label": IMAGE}):
                named = [name for name in image["RepoTags"] or () if name != _NAMELESS]
                for name in named or [image["Id"]]:
                    if engine.remove_image(name):
                        yield f"image {name}"


def _remove_leftover_firewall_rules(engine: Engine) -> Iterator[str]:
    own = images.build_default_image(engine, lambda line: None)
    host = {"network_mode": "host", "cap_add": ["NET_ADMIN"]}
    sweeper = engine.start_container(
        uuid.uuid4().hex[:8], HUB, own.name, own.build_module_command("hub", "sweep"), host=host
    )
    found = json.loads(sweeper.read_line())
    # List the live runs last, so that a run which has just added cuts is not taken for dead.
    dead = sorted(set(found) - _find_live_runs(engine))
    sweeper.write(json.dumps(dead).encode() + b"\n")
    sweeper.close_and_wait()
    engine.await_removal(sweeper.container)
    yield from (f"cuts of run {run}" for run in dead)


def _undo_faults(engine: Engine, hub: str) -> Iterator[str]:
    """Restart or unpause the user's containers that a killed run left stopped. Yield a description of each.

    `hub` is that run's helper container, whose files record the affected containers.
    """
    try:
        archive = engine.get_archive(hub, faults.DIRECTORY)
    except Exception as error:
        if engine.is_not_found_error(error):
            return  # the hub died before it created the directory
        raise
    with archive:
        for file in filter(tarfile.TarInfo.isfile, archive):
            started = faults.decode_container_start_time(archive.extractfile(file).read())  # type: ignore[union-attr]
            container = os.path.basename(file.name)
            try:
                if started and faults.undo_container_fault(engine.api, container, started):
                    name = engine.api.inspect_container(container)["Name"].removeprefix("/")
                    yield f"faults of {name}: it runs again"
            except Exception as error:
                if not engine.is_not_found_error(error):  # a container that its owner removed needs nothing
                    raise


def _find_live_runs(engine: Engine) -> set[str]:
    """Return the names of the runs that are in progress.

    A run is in progress if its helper container (the hub) is running. If a hub was just created, this first
    waits for it to start.
    """
    while True:
        now = datetime.fromisoformat(engine.api.info()["SystemTime"]).timestamp()
        hubs = [one for one in _list_containers(engine) if one["Names"][0].endswith(f"-{HUB}")]
        if not any(
            hub["State"] == "created" and 0 <= now - hub["Created"] < _STARTING_SECONDS for hub in hubs
        ):
            return {hub["Labels"][RUN] for hub in hubs if hub["State"] == "running"}
        time.sleep(0.1)


def _list_containers(engine: Engine) -> list[Any]:
    found: list[Any] = engine.api.containers(all=True, filters={"label": RUN})
    return found
