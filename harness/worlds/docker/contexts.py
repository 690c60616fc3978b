"""Reads the `docker` command's current context.

The SDK's own reader ignores DOCKER_CONTEXT, and finds no context until there is a `config.json`.
"""

from __future__ import annotations

import hashlib
import json
import os
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from splitbrain.harness.worlds import SetupError


class Context(NamedTuple):
    """A named engine, as `docker context create` has stored it."""

    name: str
    url: str
    tls: dict[str, Any]
    """The arguments of the SDK's `TLSConfig`. Empty without TLS."""


def read_current_context() -> Context | None:
    """Return the context that the user chose, or None for the default. Raises SetupError."""
    directory = Path(os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker"))
    name = os.environ.get("DOCKER_CONTEXT")
    with suppress(OSError, ValueError):
        name = name or json.loads((directory / "config.json").read_bytes()).get("currentContext")
    if not name or name == "default":
        return None
    key = hashlib.sha256(name.encode()).hexdigest()
    try:
        stored = json.loads((directory / "contexts/meta" / key / "meta.json").read_bytes())
        endpoint = stored["Endpoints"]["docker"]
        url = endpoint["Host"]
    except (OSError, ValueError, KeyError):
        raise SetupError(
            f"there is no Docker context {name!r} in {directory}: set DOCKER_CONTEXT to one that "
            "`docker context ls` lists"
        ) from None
    files = {one.stem: str(one) for one in (directory / "contexts/tls" / key / "docker").glob("*.pem")}
    tls = {
        "ca_cert": files.get("ca"),
        "client_cert": (files["cert"], files["key"]) if {"cert", "key"} <= files.keys() else None,
        "verify": not endpoint.get("SkipTLSVerify"),
    }
    return Context(name, url, tls if files else {})
