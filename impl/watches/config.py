"""An entry of `watches` in a configuration file (Consul: agent/watch_handler.go, makeWatchPlan)."""

from __future__ import annotations

from typing import Any, Literal

import msgspec

from splitbrain.impl.formats.durations import parse_duration
from splitbrain.impl.watches.plan import WatchPlan


class HttpHandler(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    path: str
    """The URL to call."""
    method: str = "POST"
    header: dict[str, tuple[str, ...]] = {}
    timeout: str = "10s"
    tls_skip_verify: bool = False

    def __post_init__(self) -> None:
        parse_duration(self.timeout)
        if not self.path.startswith(("http://", "https://")):
            raise ValueError("'path' must begin with http:// or https://")


class Watch(WatchPlan, frozen=True, forbid_unknown_fields=True):
    datacenter: str = ""
    token: str = ""
    stale: bool = False
    handler_type: Literal["script", "http"] = "script"
    args: str | tuple[str, ...] = ()
    handler: str = ""
    """A shell command: the older form of `args`."""
    http_handler_config: HttpHandler | None = None

    def __repr__(self) -> str:
        """Describe the watch without its token and handler, which may hold secrets."""
        return f"watch of {self.build_request()[0]}"


def parse_watch(given: dict[str, Any]) -> Watch:
    """Convert an entry of `watches` to a `Watch`. Raises ValueError if it is invalid."""
    try:
        watch = msgspec.convert(given, Watch)
    except msgspec.ValidationError as error:
        raise ValueError(str(error)) from None
    if (watch.handler_type == "http") != (watch.http_handler_config is not None):
        raise ValueError("Handler type 'http' and 'http_handler_config' require each other")
    handlers = sum(map(bool, (watch.args, watch.handler, watch.http_handler_config)))
    if handlers != 1:
        problem = "a watch cannot have several handlers" if handlers else "a watch needs a handler"
        raise ValueError(f"{problem}: args, handler or http_handler_config")
    return watch
