"""The places of the fault `request`, such as "INSERT orders from api to db", and its actions there."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

KILL_CALLER = "kill-caller"
ACTIONS: Mapping[str, str] = {
    "lose-response": "the response to {} was lost",
    "delay": "{} was delayed",
    "reset": "the connection was reset at {}",
    KILL_CALLER: "the caller was killed before {}",
}
"""Each action on a single request, with the sentence that reports it. A plain `request` has these."""
ERROR = "error"
ALL_ACTIONS: Mapping[str, str] = {**ACTIONS, ERROR: "{} was refused with an error"}

CLIENT = "client"
"""What users call the test's own clients, as a fault's target and as the caller of a request."""

_HOUSEKEEPING = re.compile(r"STARTUP|HELLO|AUTH|CLIENT|INFO|PING|QUIT|gRPC /grpc\..*")
_READ = re.compile(
    r"([HM]?GET(ALL)?|HEAD|EXISTS|SELECT|SHOW|BEGIN|START|MULTI|PREPARE|turn)\b"
    r"|gRPC .*/(Get|List|Describe)(?![a-z])"
)
"""Requests that seldom change data. The numbered turns of an unknown protocol are mostly its handshake."""


def is_transaction_end(name: str) -> bool:
    return name in ("COMMIT", "END", "ROLLBACK", "EXEC")


def shorten_request_name(name: str) -> str:
    """Return only the method of a gRPC call, and any other name as it is."""
    return name.rpartition("/")[2] if name.startswith("gRPC /") else name


class RequestPlace(NamedTuple):
    """A kind of request on a link. Each end is a service, a node, "client", or "" for any."""

    request: str
    """Its name, in which `*` stands for any text."""
    caller: str = ""
    callee: str = ""

    @classmethod
    def parse(cls, text: str) -> RequestPlace:
        found = re.fullmatch(r"(.*?)(?: from (\S+))?(?: to (\S+))?", text.strip(), re.DOTALL)
        assert found is not None
        return cls(*found.groups(""))

    def __str__(self) -> str:
        return (
            self.request
            + f" from {self.caller}" * bool(self.caller)
            + f" to {self.callee}" * bool(self.callee)
        )

    @property
    def link(self) -> tuple[str, str]:
        return self.caller, self.callee

    @property
    def handicap(self) -> float:
        """How many tries the place lags behind in a search. Requests that may change data go first."""
        return 2.5 if _HOUSEKEEPING.fullmatch(self.request) else 0.5 if _READ.match(self.request) else 0.0
