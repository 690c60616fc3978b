"""A fault plan: the faults of a run, each with its victims, trigger, duration and repetition.

Options and files parse into a plan, and a search draws plans. `plan_text` has the parser and the printer, and
`nemesis.selection` builds a plan's schedule. All times are seconds.
"""

from __future__ import annotations

import re
from typing import Any, Literal

import msgspec

from splitbrain.harness.faults.requests import CLIENT
from splitbrain.harness.faults.shape import CLIENT_END
from splitbrain.harness.faults.timeline import OPTIONAL

ROLES = ("leader", "next-leader", "follower", "one", "minority", "majority", "all", "datacenter")
SAME, SUCCESSOR = RELATIVE_ROLES = ("same", "successor")
"""The victims of the fault that this one follows, and the next leader that is not among them."""
TAKEOVER = "takeover"
"""The value of `until` for a fault that lasts until the other nodes have taken over and served."""

ARMING_KINDS = {"call": ("syscall", "syscall-error"), "function": ("goroutine",), "request": ("request",)}
"""The places that pass too quickly to be awaited, each with the kinds of fault that arm themselves there."""


class NemesisError(Exception):
    """The error for a nemesis that is unknown, or that the world does not support. The message lists the
    alternatives."""


class InvalidFault(NemesisError):
    """A mistake in the key `key` of a plan's fault, whose `position` counts from 0."""

    def __init__(self, position: int, key: str, why: str) -> None:
        super().__init__(position, key, why)
        self.position, self.key, self.why = position, key, why

    def __str__(self) -> str:
        return f"fault {self.position + 1} of the plan: {self.why}"


class Place(msgspec.Struct, frozen=True):
    """An event in the system that can be recognised from outside, and reached again."""

    event: Literal["election", "action", "log", "call", "function", "request"]
    text: str = ""
    """What the line in the log contains, or the calls, functions or requests, joined by "|"."""
    jitter: float = 0.0
    """The longest random delay from the event to the fault."""

    @property
    def label(self) -> str:
        """The name of the event in histories and reports."""
        return f"{self.event}:{self.text}" if self.text else self.event

    @property
    def is_armed(self) -> bool:
        return self.event in ARMING_KINDS

    @property
    def alternatives(self) -> list[str]:
        return self.text.split("|") if self.is_armed else [self.text]


class Trigger(msgspec.Struct, frozen=True, kw_only=True):
    """The conditions for a fault's start. All of them must hold."""

    during: str = ""
    """The name of a fault that must be active."""
    after: str = ""
    """The name of a fault that must have ended."""
    start: float | None = None
    """The time since that fault's start or end, or else since the run's first operation."""
    is_start_movable: bool = False
    """Whether the fault waits for the run's first success despite its `start`."""
    at: Place | None = None
    seen_on: tuple[str, ...] = ()
    """The nodes on which `at` counts. By default they are the possible victims."""
    timeout: float | None = None
    """How long to wait for `at`, before the fault starts without it. None waits until the time limit."""

    @property
    def anchor(self) -> str:
        """The name of the fault that this one follows, or ""."""
        return self.during or self.after


class Links(msgspec.Struct, frozen=True):
    """The links between two groups of victims."""

    senders: tuple[str, ...]
    receivers: tuple[str, ...]
    is_one_way: bool = False


class PlannedFault(msgspec.Struct, frozen=True):
    """One fault of a plan."""

    kind: str
    """A key of `kinds.KINDS`, or a user's nemesis as "module:Class"."""
    victims: tuple[str, ...] = ()
    """Roles, nodes' names and positions, which are hit together. If empty, the nemesis draws them."""
    variants: tuple[str, ...] = ()
    """The forms of the kind to draw from, such as "bridge", "stalled", "rolling" or "compaction"."""
    links: Links | None = None
    name: str = ""
    trigger: Trigger = Trigger()
    duration: float | None = None
    every: float | None = None
    """The time from one start to the next."""
    is_irregular: bool = False
    """Whether `every` and `duration` are means, like `--interval` and `--fault-duration`."""
    times: int | None = None
    """How often the fault starts at most."""
    is_optional: bool = False
    """Whether the run can pass without this fault, provided that another one took effect."""
    until: str = ""
    """With TAKEOVER, `duration` is only a bound, and the fault waits for the recovery from the last one."""
    min_duration: float | None = None
    by: float | None = None
    """How far a clock jumps, backward if negative. If None, the nemesis draws that."""

    @property
    def words(self) -> tuple[str, ...]:
        return (*self.victims, *self.variants)

    @property
    def all_victims(self) -> tuple[str, ...]:
        return (*self.links.senders, *self.links.receivers) if self.links else self.victims

    @property
    def names_client(self) -> bool:
        """Whether the word `client` is among its targets. A node or a service may have that name too."""
        return any(CLIENT in re.split("[:+]", word) for word in (*self.all_victims, *self.variants))

    @property
    def hits_client_links(self) -> bool:
        """Whether it hits the links of the test's clients. That is known once the plan is fitted to a run."""
        return CLIENT_END in self.all_victims

    @property
    def victim_key(self) -> str:
        """The key that names the victims in a file."""
        return "target" if self.links is None else "from" if self.links.is_one_way else "between"

    @property
    def awaited(self) -> str:
        """The event for which the fault watches, or "". It causes an election itself."""
        place = self.trigger.at
        return (
            place.label
            if place and place.event != "election" and not place.is_armed
            else SUCCESSOR * (SUCCESSOR in self.all_victims)
        )

    @property
    def is_custom(self) -> bool:
        return ":" in self.kind

    def get_label(self, kind: str, position: int) -> str:
        """Return the key of the fault's operations, such as "kill #2". `kind` is its nemesis's name."""
        return (
            OPTIONAL * self.is_optional + f"{kind} " + (f"'{self.name}'" if self.name else f"#{position + 1}")
        )


class FaultOption(PlannedFault, frozen=True):
    """A plain item of `--nemesis`, such as "kill:leader". It has a kind, and at most one of `words`.

    The options of one kind become one track, which draws from their words and has the run's timing.
    """

    def to_planned_fault(self, **changes: Any) -> PlannedFault:
        """Return a fault with a track of its own, and with these fields changed."""
        return PlannedFault(**msgspec.structs.asdict(self) | changes)


class FaultPlan(msgspec.Struct, frozen=True):
    """The faults of a run. `moment`, `interval` and `duration` apply to those that do not have their own."""

    faults: tuple[PlannedFault, ...] = ()
    mixture: Literal["", "all", "swarm"] = ""
    """In place of `faults`: every kind that the world supports, or a subset that the seed chooses."""
    moment: Place | None = None
    interval: float | None = None
    duration: float | None = None
    images: PlannedFault | None = None
    """The request for crash images. It is not among `faults`, because nothing is injected during the run."""

    @property
    def kinds(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(fault.kind for fault in self.faults))

    @property
    def own_kinds(self) -> list[str]:
        """The user's own kinds of fault, each as "module:Class"."""
        return [*dict.fromkeys(fault.kind for fault in self.faults if fault.is_custom)]

    @property
    def is_empty(self) -> bool:
        return not (self.faults or self.mixture)

    @property
    def has_only_options(self) -> bool:
        """Whether the run's options and its seed decide the timing of every fault."""
        return all(isinstance(fault, FaultOption) for fault in self.faults)

    @property
    def places(self) -> tuple[Place, ...]:
        """The places that the run must reach."""
        found = (self.moment, *(fault.trigger.at for fault in self.faults if not fault.is_optional))
        return tuple(dict.fromkeys(place for place in found if place is not None))

    def list_words(self, kind: str) -> tuple[str, ...]:
        """Return the victims and variants of all faults of one kind."""
        return tuple(word for fault in self.faults if fault.kind == kind for word in fault.words)


def is_role_or_position(word: str) -> bool:
    return word in (*ROLES, *RELATIVE_ROLES) or re.fullmatch(r"node-#?\d{1,9}", word) is not None
