"""Hides a run's containers from programs that watch the engine, such as Traefik and nginx-proxy.

Such a program reads the labels or the variables of every container, whatever its project. It would take the
run's containers for further replicas of the user's, and send them real requests.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker.engine import OPT_OUT, RUN, Engine

WATCHED_VARIABLES = frozenset(
    ("VIRTUAL_HOST", "VIRTUAL_HOST_MULTIPORTS", "LETSENCRYPT_HOST", "ACME_HOST", "DNSDOCK_ALIAS")
)
"""The variables that announce a container to nginx-proxy, its ACME companion and dnsdock."""

_INERT = re.compile(
    r"org\.opencontainers\.|org\.label-schema\.|com\.docker\.compose\.|splitbrain\.|maintainer$"
)
"""Labels that only describe an image, and those that Compose and the harness set."""
_ROUTE = re.compile(r"traefik\.\w+\.(routers|services)\.|VIRTUAL_HOST")
"""Labels and variables by which a proxy groups containers. One in common is enough to mix requests."""


def mask_image(image: Mapping[str, Any]) -> tuple[dict[str, str], dict[str, str]]:
    """Return the labels and the variables that override what a container would inherit from an image.

    `image` is the engine's description of it. The engine cannot remove them, so they become empty.
    """
    config = image.get("Config") or {}
    labels = [name for name, value in (config.get("Labels") or {}).items() if value]
    variables = [one.partition("=")[0] for one in config.get("Env") or ()]
    return (
        {name: "" for name in labels if not _INERT.match(name)},
        {name: "" for name in variables if name in WATCHED_VARIABLES},
    )


def format_names(names: Iterable[str]) -> str:
    """Return the first few of these labels or variables, for a sentence."""
    ordered = sorted(names)
    return ", ".join(ordered[:3]) + f" and {len(ordered) - 3} more" * (len(ordered) > 3)


def check_labels_are_unused(engine: Engine, file: str, services: Mapping[str, Any]) -> None:
    """Raise SetupError if one of the user's running containers announces itself as one of `services` does.

    A proxy in the run and the user's own proxy would then each route to both containers.
    """
    with engine.translate_errors("list containers"):
        running = [one for one in engine.api.containers() if RUN not in (one["Labels"] or {})]
        configs = {one["Names"][0][1:]: engine.api.inspect_container(one["Id"])["Config"] for one in running}
    for container, config in configs.items():
        variables = dict(one.partition("=")[::2] for one in config.get("Env") or ())
        theirs = _list_announcements(config.get("Labels") or {}, variables)
        for name, service in services.items():
            ours = _list_announcements(service.get("labels", {}), service.get("environment", {}))
            common = {(key, value.replace("$$", "$")) for key, value in ours} & theirs
            if (ours and len(common) == len(ours)) or any(_ROUTE.match(key) for key, _ in common):
                raise SetupError(
                    f"{file} reads labels through the engine's socket, and the container {container} has the "
                    f"same as {name}, so a proxy would mix their requests: stop that container, or add "
                    f"{name}.labels to --share"
                )


def _list_announcements(labels: Mapping[str, str], variables: Mapping[str, Any]) -> set[tuple[str, str]]:
    return {one for one in labels.items() if not _INERT.match(one[0])}.difference(OPT_OUT.items()) | {
        (name, value) for name, value in variables.items() if name in WATCHED_VARIABLES and value
    }
