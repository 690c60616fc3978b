"""`ConsulApi`, which adds what all requests share to the rules: tokens, errors and consistency modes.

A response is `{"body": ...}` or `{"error": ...}`. After a conditional write, it also has the indexes that the
client sent, under "sent".

Three kinds of response are not compared in full:

1. That to a request with a token, while a write is open that could change the token's permissions. A write
   with an unknown outcome stays open. The workload `tokens` checks permissions under such faults.
2. The error of a request that is both forbidden and invalid. Either error is right.
3. Consul's response to an ACL write beside other writes, because Consul reads the row again for it.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.state_machine.machine import Draw, ModelCall, list_rules, rule
from splitbrain.checkers.state_machine.responses import ANY
from splitbrain.workloads.consul_model.acl import Acls, draw_token_id
from splitbrain.workloads.consul_model.bodies import simplify_body
from splitbrain.workloads.consul_model.keys import Keys
from splitbrain.workloads.consul_model.requests import DNS_QUESTIONS, MALFORMED_REQUESTS
from splitbrain.workloads.consul_model.state import (
    DENIED,
    INVALID,
    UNKNOWN_TOKEN,
    Rejected,
    Row,
    draw_some,
    require,
)
from splitbrain.workloads.consul_model.transactions import Transactions

TOKEN_SHARE = 0.4
STALE_SHARE = 0.08


class ConsulApi(Transactions):
    """A sequential model of the API of Consul's servers."""

    @rule(request=tuple(MALFORMED_REQUESTS), read_only=True, weight=2)
    def send_malformed(self, request: str) -> None:
        raise Rejected(INVALID)

    def draw_arguments(self, f: str, draw: Draw) -> Row:
        arguments = super().draw_arguments(f, draw)
        if f in DNS_QUESTIONS or f == "send_malformed" or "token" in arguments:
            return arguments
        if any("kind" in step for step in arguments.get("steps", ())):
            return arguments  # Consul does not document the permissions of a transaction's catalog steps
        if self.tokens and draw.flip(TOKEN_SHARE / 4 if _is_acl_write(f) else TOKEN_SHARE):
            return arguments | {"token": draw_token_id(draw)}
        if list_rules(type(self))[f].read_only and draw.flip(STALE_SHARE):
            # Consul applies `max_stale` only to some endpoints.
            bound = {} if self.is_consul else draw_some(draw, 0.4, max_stale_ms=(5, 500))
            return arguments | {"stale": True} | bound
        return arguments

    def may_be_stale(self, call: ModelCall) -> bool:
        if call.f in DNS_QUESTIONS or call.f == "renew_session" or "stale" in call.arguments:
            return True
        # A leader rejects some requests without a quorum, so it may have been deposed.
        error = call.response.get("error")
        if list_rules(type(self))[call.f].read_only:
            return error in (DENIED, UNKNOWN_TOKEN)
        is_checked_early = "token" in call.arguments or call.f in ("clone_token", "delete_token")
        return bool(error) and (is_checked_early or self.is_consul)

    def execute_rule(self, f: str, arguments: Row) -> Any:
        arguments.pop("stale", None)
        arguments.pop("max_stale_ms", None)
        token = arguments.pop("token", None)
        actual = {} if self.call.response is ANY else self.call.response
        if self._may_permissions_have_changed(f, token):
            if "error" not in actual and not list_rules(type(self))[f].read_only:
                self._respond(f, arguments, None)
            return ANY
        expected = self._respond(f, arguments, token)
        if token and "error" in expected and "error" in actual:
            return ANY
        if self.is_consul and "body" in expected and _is_acl_write(f) and self.call.concurrent:
            return {"body": ANY}
        return expected | ({"sent": ANY} if "sent" in actual else {})

    def _may_permissions_have_changed(self, f: str, token: str | None) -> bool:
        """Return whether a write may have come between a request's authorization and its execution."""
        if token not in self.tokens and token not in self.deleted_ids:
            return False
        depends_on_rows = f not in list_rules(Keys) and not list_rules(type(self))[f].read_only
        return any(depends_on_rows or _is_acl_write(other) for other in self.call.concurrent)

    def _respond(self, f: str, arguments: Row, token: str | None) -> Row:
        self.caller = token
        saved = {name: dict(table) for name, table in vars(self).items() if isinstance(table, dict)}
        try:
            require(token is None or token in self.tokens, UNKNOWN_TOKEN)
            body = super().execute_rule(f, arguments)
        except Rejected as error:
            vars(self).update(saved)
            return {"error": error.args[0]}
        # With sorted tables, all orders of independent writes lead to one state, which shortens the search.
        vars(self).update({name: dict(sorted(vars(self)[name].items())) for name in saved})
        return {"body": simplify_body(body)}


def _is_acl_write(f: str) -> bool:
    return f in list_rules(Acls) and not list_rules(Acls)[f].read_only
