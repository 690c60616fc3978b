"""The kinds that wait on a node for a call: `syscall`, `syscall-error`, `goroutine` and `request`."""

from __future__ import annotations

import errno
import math
import re
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple, Self

import msgspec

from splitbrain.harness.faults import requests
from splitbrain.harness.faults.kinds.base import FaultKind
from splitbrain.harness.faults.kinds.narration import (
    Narration,
    group_nodes,
    join_clauses,
    join_words,
    quote,
    quote_path,
)
from splitbrain.harness.faults.kinds.record import (
    FaultRecord,
    Nodes,
    decode_leniently,
)
from splitbrain.harness.faults.wording import format_duration, format_nodes, format_seconds

_ANY_FILE = "*"
_FUNCTIONS_MAX = 3
_UNCALLED = "no other node or client library called {}, and splitbrain's own requests get no errors"


class _RequestWords(NamedTuple):
    label: str
    step: str
    sentence: str


_REQUEST_WORDS = {
    "lose-response": _RequestWords(
        "lost response to {}",
        "lose the response to {}",
        "{callee} responded to {request} from {caller}, but the response was lost: "
        "the connection was reset (TCP RST)",
    ),
    "delay": _RequestWords(
        "delay of {}",
        "delay {}",
        "{request} from {caller} to {callee} was held up in the network {period}, "
        "while other connections worked",
    ),
    "reset": _RequestWords(
        "connection reset at {}",
        "reset the connection at {}",
        "{request} from {caller} did not reach {callee}: the connection was reset (TCP RST)",
    ),
    requests.KILL_CALLER: _RequestWords(
        "kill of the sender of {}",
        "kill the sender of {}",
        "{caller} was killed (SIGKILL) as it sent {request}, which did not reach {callee}; it {restart}",
    ),
}


class Firing(msgspec.Struct, frozen=True):
    """What happened on a node when its call came."""

    after: float | None = None
    """The seconds since the fault began."""
    held: float | None = None
    killed: bool = False
    syscall: str | None = None
    path: str | None = None
    last: str | None = None
    """The last function at which a goroutine was held."""
    description: str | None = None
    functions: dict[str, int] = msgspec.field(default_factory=dict)
    """How often a goroutine was held at each function."""
    request: str | None = None
    caller: str = ""
    callee: str = ""
    errors: dict[str, int] = msgspec.field(default_factory=dict)
    """How many requests were refused with each error."""


class TrapRecord(FaultRecord, frozen=True, kw_only=True):
    """The record of a fault that is armed at its start, and fires when a node makes a call."""

    CIRCUMSTANCES = FaultRecord.CIRCUMSTANCES | {"step"}
    FROM_STOP = frozenset({"fired"})

    step: str | None = None
    """A description of the call and the action."""
    action: str | None = None
    hold: float = 0.0
    boot: float | None = None
    absence: float | None = None
    """If set, the nodes were killed at the start, so that the fault could hit their restart."""
    fired: dict[str, Any] | None = None
    """The fields of a `Firing`, for each node that made the call."""

    @property
    def has_taken_effect(self) -> bool:
        if self.fired is None:
            return super().has_taken_effect
        return bool(self.fired or (self.absence is not None and self.nodes))

    @property
    def hit_nodes(self) -> Nodes:
        return (*self.fired,) if self.fired and self.absence is None else self.aimed_nodes

    @property
    def crashed_nodes(self) -> frozenset[str] | None:
        if self.nodes is None or self.fired is None or self.absence is not None:
            return super().crashed_nodes
        return frozenset(self.nodes).intersection(self.fired)

    @property
    def effect_seconds(self) -> float:
        """The time until the last hold ended, or the last node restarted."""
        ends = []
        for after, _, firing in self.list_firings():
            rest = self.boot if firing.killed else firing.held
            ends.append(math.inf if rest is None else after + ((firing.held or 0.0) * firing.killed + rest))
        return max(ends, default=math.inf)

    @property
    def firing_seconds(self) -> float:
        firings = self.list_firings()
        return firings[0][0] if firings and self.absence is None else 0.0  # otherwise it began with a kill

    @property
    def variants(self) -> Sequence[str]:
        return [self.step] if self.step else []

    def list_firings(self) -> list[tuple[float, str, Firing]]:
        """Return (seconds since the fault began, node, firing) for each timed firing, in their order."""
        firings = {node: decode_leniently(one, Firing) for node, one in (self.fired or {}).items()}
        return sorted((one.after, node, one) for node, one in firings.items() if one.after is not None)

    def list_kill_times(self) -> list[tuple[float, str]]:
        return [(after + (one.held or 0.0), node) for after, node, one in self.list_firings() if one.killed]

    def explain(self, begin: float) -> str:
        firings = self.list_firings()
        return self._explain_firing(begin + firings[0][0], *firings[0][1:]) if firings else ""

    def _explain_firing(self, at: float, node: str, firing: Firing) -> str:
        return ""


class SyscallRecord(TrapRecord, frozen=True, kw_only=True):
    call: str | None = None
    file: str | None = None
    ordinal: int | None = None

    @property
    def subject(self) -> str:
        return " on ".join(filter(None, (self.call, self.file)))

    def describe_briefly(self) -> str | None:
        if not (self.nodes and self.call):
            return None
        nodes, call = format_nodes(self.hit_nodes), self._describe_call()
        if self.fired == {} and self.absence is not None:
            return f"kill of {nodes}"
        labels = {
            "hold": f"delay of {call} on {nodes}",
            "kill": f"kill of {nodes} before {call}",
            "hold-kill": f"kill of {nodes} while blocked in {call}",
        }
        label = labels.get(self.action or "", f"{self.action} from {call} on {nodes}")
        return label + " after a restart" * (self.absence is not None)

    def describe_step(self) -> str:
        restart = "" if self.absence is None else f", after it was down for {self.absence:g} s"
        return self._describe_order(", ".join(self.aimed_nodes), self._describe_call()) + restart

    def _describe_order(self, nodes: str, call: str) -> str:
        hold = f"block {nodes} in {call} for {self.hold:g} s"
        orders = {"hold": hold, "hold-kill": f"{hold}, then kill it", "kill": f"kill {nodes} before {call}"}
        return orders.get(self.action or "", f"fail {call} on {nodes} with {self.action}")

    def _describe_call(self, format_file: Callable[[object], str] = str) -> str:
        file = "any file" if self.file in (None, _ANY_FILE) else format_file(self.file)
        return f"the {_format_ordinal(self.ordinal or 1)} {self.call} of {file}"

    def narrate(self, narration: Narration) -> str | None:
        if not self.nodes or not (self.call or self.list_firings()):
            return None
        text = ""
        if self.absence is not None:
            absence = format_duration(min(self.absence, narration.seconds or math.inf))
            text = (
                f"{narration.name_passive(self.nodes)} killed (SIGKILL), and restarted {absence} later; then "
            )
            narration = replace(narration, leader=None)
        groups = group_nodes(
            (node, self._narrate_firing(after, one, narration)) for after, node, one in self.list_firings()
        )
        if not groups:
            order = self._describe_order(narration.name(self.nodes), self._describe_call(quote_path))
            return f"{text}the test meant to {order}" + ", but that call never came" * (self.fired == {})
        return text + join_clauses(
            [f"{narration.name_passive(nodes)} {what}" for what, nodes in groups.items()]
        )

    def _narrate_firing(self, after: float, firing: Firing, narration: Narration) -> str:
        call = f"{quote(firing.syscall)} {'to' if self.call == 'rename' else 'on'} {quote_path(firing.path)}"
        if self.absence is not None and self.ordinal:
            files = "any file" if self.file == _ANY_FILE else "such a file"
            call += f" (the {_format_ordinal(self.ordinal)} {self.call} of {files} since the restart)"
        if firing.held is not None:
            text = f"blocked for {format_duration(firing.held)} in {call} while other threads ran on"
            text += ", then killed (SIGKILL) before the call took effect" * firing.killed
        elif firing.killed:
            text = f"killed (SIGKILL) just before {call}"
        elif self.action in errno.errorcode.values():
            text = f"given the error {self.action} by {call}"
        else:
            text = f"interrupted at {call}"
        if firing.killed and self.boot is not None and narration.seconds is not None:
            is_cut_short = after + (firing.held or 0.0) + self.boot > narration.seconds
            text += f", and restarted {'at most ' * is_cut_short}{format_duration(self.boot)} later"
        return text

    def _explain_firing(self, at: float, node: str, firing: Firing) -> str:
        from splitbrain.harness.faults.file_calls import ERROR_ACTIONS

        if firing.held is not None and firing.killed:
            effect = (
                f"The call was held for {format_duration(firing.held)} while the node's other threads ran "
                f"on. Then {node} was killed, at {format_seconds(at + firing.held)}, before the call ran."
            )
        elif firing.killed:
            effect = "The node was killed before the call ran."
        elif self.action in ERROR_ACTIONS:
            effect = f"The call did not run, and returned {self.action}."
        elif firing.held is not None:
            effect = (
                f"The call was held for {format_duration(firing.held)} while the node's other threads ran on."
            )
        else:
            return ""
        return f"At {format_seconds(at)}, {node} called {firing.syscall} on {firing.path}. {effect}"

    @classmethod
    def explain_misses(cls, records: Sequence[Self]) -> str:
        files = {one.file for one in records if one.call and one.file and not one.has_taken_effect}
        if len(files) != 1 or files == {_ANY_FILE}:  # a drawn file differs from fault to fault
            return ""
        return (
            f"The call on {files.pop()} never came. "
            "`splitbrain hunt --nemesis=syscall` lists the calls and files that it sees."
        )


def _format_ordinal(number: int) -> str:
    suffix = "th" if 11 <= number % 100 <= 13 else {1: "st", 2: "nd", 3: "rd"}.get(number % 10, "th")
    return f"{number}{suffix}"


class GoroutineRecord(TrapRecord, frozen=True, kw_only=True):
    functions: tuple[str, ...] = ()

    @property
    def subject(self) -> str:
        return ", ".join(self.functions)

    def describe_step(self) -> str:
        functions = join_words(self.functions[:_FUNCTIONS_MAX], len(self.functions), "function")
        return f"delay goroutines of {', '.join(self.aimed_nodes)} by up to {self.hold:g} s at {functions}"

    def narrate(self, narration: Narration) -> str | None:
        firings = [one for _, _, one in self.list_firings()]
        # The last hold comes first, because it is the nearest to a crash.
        held = [
            *(one.last for one in firings if one.last),
            *(name for one in firings for name in one.functions),
        ]
        if not self.nodes or not (names := [*dict.fromkeys(held or self.functions)]):
            return None
        functions = join_words([*map(quote, names[:_FUNCTIONS_MAX])], len(names), "function")
        text = (
            f"{narration.period}, single goroutines of {narration.name(self.hit_nodes)} were "
            f"{'' if firings else 'to be '}delayed by up to {format_duration(self.hold)} "
            f"on entering {functions}"
        )
        return text + (", but none got there" if self.fired == {} else ", while the others ran on")

    def _explain_firing(self, at: float, node: str, firing: Firing) -> str:
        return (
            f"From {format_seconds(at)}, single goroutines of {node} were held while the others ran on, "
            f"the last at {firing.last}."
        )

    @classmethod
    def explain_misses(cls, records: Sequence[Self]) -> str:
        return "No goroutine entered the functions during a fault: check their names, or lengthen the faults."


class RequestRecord(TrapRecord, frozen=True, kw_only=True):
    FROM_STOP = TrapRecord.FROM_STOP | {"other_protocols", "called", "still_blocked"}

    place: str | None = None
    errors: tuple[str, ...] = ()
    """The errors that the plan has named. This field and the next ones belong to the action `error`."""
    other_protocols: dict[str, list[int]] = msgspec.field(default_factory=dict)
    """The ports of each node that got only TLS, or a protocol without injected errors."""
    called: Nodes = ()
    """The nodes that got a request in a protocol with injected errors."""
    still_blocked: Nodes = ()
    """The nodes that did not accept the order to unblock their clients."""

    @property
    def sent_errors(self) -> dict[str, int]:
        """How many requests were refused with each error."""
        return dict(sum((Counter(one.errors) for _, _, one in self.list_firings()), Counter[str]()))

    @property
    def untested_reason(self) -> str:
        """Why the action `error` refused no request, or ""."""
        if self.action != requests.ERROR or self.has_taken_effect:
            return ""
        reasons = self.list_gaps()
        if self.called:
            match = "" if self.place == "*" else f" matched {self.place} and"
            errors = " or ".join(self.errors) or "an error"
            reasons.insert(0, f"no request to {format_nodes(self.called)}{match} could get {errors}")
        callees = format_nodes(self.nodes) if self.nodes else "a running target"
        return "; ".join(reasons) or _UNCALLED.format(callees)

    def list_gaps(self) -> list[str]:
        """Return a clause for each part of the traffic that could get no errors."""
        gaps = [
            f"splitbrain can fake errors only in plain HTTP/1 or Redis traffic, and {node} uses TLS or "
            f"another protocol on port {', '.join(map(str, ports))}"
            for node, ports in self.other_protocols.items()
        ] + [
            f"commands that were already blocked stayed so, because {node} did not accept CLIENT UNBLOCK"
            for node in self.still_blocked
        ]
        place = requests.RequestPlace.parse(self.place or "*")
        if self.action == requests.ERROR and self.fired and not (place.caller or place.callee):
            uncalled = set(self.nodes or ()).difference(self.called, self.other_protocols, self.fired)
            gaps += [_UNCALLED.format(format_nodes(sorted(uncalled)))] if uncalled else []
        return gaps

    def _name_refused_requests(self) -> str:
        place = requests.RequestPlace.parse(self.place or "*")
        name = "requests" if place.request == "*" else place.request
        return str(place._replace(request=name, callee=place.callee or ", ".join(self.hit_nodes)))

    def _narrate_errors(self, narration: Narration) -> str:
        if not (sent := self.sent_errors):
            reason = f", but {self.untested_reason}" if self.untested_reason else ""
            return f"the test meant to {self.describe_step()}{reason}"
        if narration.seconds is not None:
            narration = replace(narration, seconds=max(0.0, narration.seconds - self.firing_seconds))
        counts = ", ".join(f"{count:,} with {quote(error)}" for error, count in sent.items())
        scope = "requests" if self.place == "*" else quote(self.place)
        return (
            f"{narration.name(self.hit_nodes)} responded to {scope} with errors {narration.period}, "
            f"and did not act on them ({counts})"
        )

    @property
    def subject(self) -> str:
        return " at ".join(filter(None, (self.action, self.place)))

    def describe_step(self) -> str:
        if self.action == requests.ERROR:
            return f"respond to {self._name_refused_requests()} with {', '.join(self.errors) or 'errors'}"
        words = _REQUEST_WORDS.get(self.action or "")
        return words.step.format(self.place) if words else f"{self.action} at {self.place}"

    def describe_briefly(self) -> str | None:
        if self.action == requests.ERROR:
            return f"refusal of {self._name_refused_requests()}"
        if self.action not in _REQUEST_WORDS or not self.place:
            return None
        hits = (
            requests.RequestPlace(one.request, one.caller, one.callee)
            for _, _, one in self.list_firings()
            if one.request
        )
        return _REQUEST_WORDS[self.action].label.format(next(hits, self.place))

    def narrate(self, narration: Narration) -> str | None:
        if self.action == requests.ERROR:
            return self._narrate_errors(narration)
        if self.action not in _REQUEST_WORDS or not self.place:
            return None
        words, firings = _REQUEST_WORDS[self.action], self.list_firings()
        if not firings:
            place = requests.RequestPlace.parse(self.place)
            order = words.step.format(place._replace(request=_name_request(place.request)))
            return f"the test meant to {order}" + ", but no such request came" * (self.fired == {})
        after, _, hit = firings[0]
        if hit.request is None:
            return hit.description
        if narration.seconds is not None:
            narration = replace(narration, seconds=max(0.0, narration.seconds - after))
        return words.sentence.format(
            request=_name_request(hit.request),
            caller="a client" if hit.caller == "client" else narration.name([hit.caller]),
            callee=narration.name([hit.callee]),
            period=narration.period,
            restart=narration.describe_restart([hit.caller]),
        )

    def _explain_firing(self, at: float, node: str, firing: Firing) -> str:
        return f"At {format_seconds(at)}, {firing.description}." if firing.description else ""

    @classmethod
    def explain_misses(cls, records: Sequence[Self]) -> str:
        missed = [one for one in records if not one.has_taken_effect]
        reasons = [*dict.fromkeys(one.untested_reason for one in missed if one.untested_reason)]
        sentences = [f"Error responses were not tested: {'; '.join(reasons[:3])}."] if reasons else []
        if places := sorted({one.place for one in missed if one.place and not one.untested_reason}):
            sentences.append(
                f"No request matched {' or '.join(places[:3])} during a fault. "
                "The run's calls.json lists the requests that were seen. Under TLS, which many database "
                "clients use if the server offers it, they have only turns and sizes; turn it off to aim at "
                "a name."
            )
        return " ".join(sentences)


def _name_request(name: str) -> str:
    if turn := re.fullmatch(r"turn (\d+)(.*)", name):  # of a protocol that cannot be read
        return f"the {_format_ordinal(int(turn[1]))} request of a connection{turn[2]}"
    return "any request" if name == "*" else quote(name)


def _choose_syscall(record: SyscallRecord) -> FaultKind:
    return HELD_SYSCALL if record.action == "hold" and record.absence is None else SYSCALL


def _choose_request(record: RequestRecord) -> FaultKind:
    return REQUEST if record.action in (None, requests.KILL_CALLER) else replace(REQUEST, restarts="never")


SYSCALL = FaultKind(
    "syscall",
    restarts="while it lasts",
    stop_starts="named",
    depends_on_host=True,
    needs_files=True,
    is_exclusive=True,
    targets_internals=True,
    record_type=SyscallRecord,
    choose_variant=_choose_syscall,
)
HELD_SYSCALL = replace(SYSCALL, restarts="never")
SYSCALL_ERROR = replace(
    SYSCALL,
    name="syscall-error",
    safety_only=True,
    damages_disk=True,
    drawn="on request",
    choose_variant=None,
)
GOROUTINE = FaultKind(
    "goroutine",
    depends_on_host=True,
    is_exclusive=True,
    drawn="on request",
    needs=frozenset({"goroutine hold"}),
    targets_internals=True,
    reads_own_words=True,
    record_type=GoroutineRecord,
)
REQUEST = FaultKind(
    "request",
    restarts="while it lasts",
    stop_starts="named",
    depends_on_host=True,
    is_exclusive=True,
    drawn="for applications",
    needs=frozenset({"request faults"}),
    hits_requests=True,
    reads_own_words=True,
    record_type=RequestRecord,
    choose_variant=_choose_request,
)
