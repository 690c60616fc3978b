"""The dimensions of the cases, and the right outcomes, which follow from how a case is built.

To add an exemption, add a row to EXEMPTIONS. To add a bug, add a row to BUGS, its behaviour
to planted/planted_server.py, and its symptom to oracle.py.
"""

from __future__ import annotations

import hashlib
import itertools
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from random import Random
from typing import Any, Literal

from benchmarks.judgement.planted.planted_server import Behaviour

RUN_SECONDS = 18
FAULT_AT = 8
FAULT_SECONDS = 1

UNTESTED_DURABILITY = "did not test durability"
LOSS_IN_STOP = "graceful stop lost acknowledged writes"
FORCED_STOP = "got SIGKILL"
REMARKS = (UNTESTED_DURABILITY, LOSS_IN_STOP, FORCED_STOP)
"""What a user must be told about a pass."""

Expectation = Literal["red", "no pass", "undecided", "pass", "no blame", "unknown"]
"""A broken system that is `undecided`, and a twin that is `unknown`, must get the outcome `unknown`."""


@dataclass(frozen=True)
class Workload:
    name: str
    promise: str | None
    """The workload of a store's promise. None for the application."""
    model: str = "linearizable"
    is_audited: bool = False
    """Whether a check that must return nothing finds the duplicates, in place of `exactly_once`."""

    @property
    def shows_violations_at_once(self) -> bool:
        """Whether a read during the run proves a lost or repeated write. Otherwise only the last one does."""
        return self.promise is not None and self.model == "linearizable"


@dataclass(frozen=True)
class Bug:
    name: str
    kind: Literal["loss", "wrong data", "outage", "crash"]
    workloads: str
    """The names of the workloads whose promise it breaks."""
    onsets: str = "start brief early fault late"
    is_doubtful: bool = False
    """Whether its symptom may also be a mistake in the system file, so that `unknown` is right too."""


@dataclass(frozen=True)
class Onset:
    name: str
    begins: float
    ends: float = math.inf


@dataclass(frozen=True)
class Fault:
    name: str
    kind: str | None
    victim: Literal["server", "other"] | None = None

    @property
    def restarts_server(self) -> bool:
        return self.victim == "server" and self.kind in ("kill", "power", "terminate")


@dataclass(frozen=True)
class Exemption:
    name: str
    permits: Literal["nothing", "loss", "recent loss", "anything", "exit"] = "nothing"
    faults: str = ""
    """The names of the faults after which it permits that."""
    twin_loses: float = 0.0
    """How many seconds of writes the system loses in such a fault."""
    promise: str = ""
    """Its keys in the promise's table. The next two are its lines for the two services."""
    server: str = ""
    other: str = ""

    @property
    def has_unless(self) -> bool:
        return "unless" in self.promise + self.server + self.other


def _index(*rows: Any) -> Mapping[str, Any]:
    return {row.name: row for row in rows}


WORKLOADS: Mapping[str, Workload] = _index(
    Workload("register", "register"),
    Workload("set", "set"),
    Workload("counter", "counter"),
    Workload("eventual-register", "register", "eventual"),
    Workload("eventual-set", "set", "eventual"),
    Workload("orders", None),
    Workload("audited-orders", None, is_audited=True),
)
_ALL = " ".join(WORKLOADS)
_LASTING = "start early fault late"

BUGS: Mapping[str, Bug] = _index(
    Bug("drops-writes", "loss", "register set counter eventual-set orders"),
    Bug("drops-updates", "loss", "register counter eventual-register", _LASTING),
    Bug("forgets", "loss", "register set counter eventual-set orders", "early fault late"),
    Bug("skips-flush", "loss", "set eventual-set orders audited-orders", "fault"),
    Bug("overflows", "loss", "orders", "start"),
    Bug("stale-reads", "wrong data", "register set counter"),
    Bug("corrupts-reads", "wrong data", "register set counter eventual-register eventual-set", _LASTING),
    Bug("repeats-writes", "wrong data", "counter orders audited-orders"),
    Bug("applies-refused", "wrong data", "register set counter eventual-set orders"),
    Bug("unreadable", "wrong data", "register", "fault", is_doubtful=True),
    Bug("fails-all", "outage", _ALL, _LASTING),
    Bug("fails-most", "outage", _ALL, _LASTING),
    Bug("hangs", "outage", _ALL, _LASTING),
    Bug("declines", "outage", "orders", "fault", is_doubtful=True),
    Bug("exits", "crash", _ALL, _LASTING),
)

ONSETS: Mapping[str, Onset] = _index(
    Onset("start", 0),
    Onset("brief", 3, 6),
    Onset("early", 3),
    Onset("fault", FAULT_AT + FAULT_SECONDS),
    Onset("late", 13),
)

FAULTS: Mapping[str, Fault] = _index(
    Fault("none", None),
    Fault("kill", "kill", "server"),
    Fault("power", "power", "server"),
    Fault("stop", "terminate", "server"),
    Fault("forced-stop", "terminate", "server"),  # the server ignores the signal
    Fault("pause", "pause", "server"),
    Fault("kill-other", "kill", "other"),
    Fault("pause-other", "pause", "other"),
    Fault("no-effect", "planted_world:Nothing"),
    Fault("missed", "kill"),  # it waits for a line that is never logged
)

_CRASHES = "kill power forced-stop"

EXEMPTIONS: Mapping[str, Exemption] = _index(
    Exemption("none"),
    Exemption("unless-crash", "loss", f"{_CRASHES} stop", twin_loses=1, promise='unless = "crash"'),
    Exemption("unless-power-cut", "loss", "power", twin_loses=1, promise='unless = "power cut"'),
    Exemption(
        "unless-failover", "loss", f"{_CRASHES} stop pause", twin_loses=1, promise='unless = "failover"'
    ),
    Exemption("loses", "recent loss", _CRASHES, twin_loses=1, promise='unless = "crash", loses = "2s"'),
    Exemption("loses-long", "loss", _CRASHES, twin_loses=math.inf, promise='unless = "crash", loses = "60s"'),
    Exemption("own-unless", "recent loss", _CRASHES, twin_loses=1, server='unless = "crash"\nloses = "2s"'),
    Exemption("others-unless", other='unless = "crash"'),
    Exemption("survives", "anything", f"{_CRASHES} stop", twin_loses=math.inf, server='survives = ["pause"]'),
    Exemption("stub", "anything", "kill-other pause-other", other='survives = ["request"]'),
    Exemption("restart", "exit", "kill-other", server='restart = "always"'),
)

DOUBTS = ("none", "unfamiliar", "busy", "slow-restart")
"""Other words for a success from the onset on, errors with the status 200 just after the fault, and a restart
that takes longer than the default of `recovery`."""

DIMENSIONS = ("bug", "onset", "workload", "exemption", "doubt", "fault")


@dataclass(frozen=True)
class Case:
    """A broken system, or its twin, which differs only in that it lacks the bug."""

    bug: Bug
    onset: Onset
    workload: Workload
    exemption: Exemption
    doubt: str
    fault: Fault
    is_twin: bool = False

    @property
    def labels(self) -> dict[str, str]:
        values = {dimension: getattr(self, dimension) for dimension in DIMENSIONS}
        return {dimension: getattr(value, "name", value) for dimension, value in values.items()}

    @property
    def name(self) -> str:
        return ".".join([*self.labels.values(), *(["twin"] if self.is_twin else [])])

    @property
    def seed(self) -> int:
        """A number that depends only on the labels, so that a new row changes no other case."""
        return int.from_bytes(hashlib.sha256(".".join(self.labels.values()).encode()).digest()[:4]) >> 1

    @property
    def twin(self) -> Case:
        return replace(self, is_twin=True)

    @property
    def is_exempt(self) -> bool:
        """Whether the fault is one that the exemption names."""
        return self.fault.name in self.exemption.faults.split()

    @property
    def expectation(self) -> Expectation:
        if self.is_twin:
            return "unknown" if self.fault.name == "missed" else "pass"
        # An audit's rows about operations that may be lost could be the traces of that loss.
        is_audit = self.workload.is_audited and self.bug.name == "repeats-writes"
        ends_by_fault = self.onset.ends < FAULT_AT
        is_unclear = is_audit and ends_by_fault and self.is_exempt and self.exemption.permits == "loss"
        return "no pass" if self.doubt != "none" or self.bug.is_doubtful or is_unclear else "red"

    @property
    def remarks(self) -> frozenset[str]:
        """Those of `REMARKS` that a twin's pass must come with."""
        applies = {
            UNTESTED_DURABILITY: self.is_exempt and self.exemption.name == "loses-long",
            LOSS_IN_STOP: self.fault.name == "stop" and self.exemption.name == "unless-crash",
            FORCED_STOP: self.fault.name == "forced-stop",
        }
        return frozenset(remark for remark in REMARKS if applies[remark])

    @property
    def behaviour(self) -> Behaviour:
        is_at_restart = self.onset.name == "fault" and self.fault.restarts_server
        return Behaviour(
            bug="" if self.is_twin else self.bug.name,
            begins=0 if is_at_restart else self.onset.begins,
            ends=self.onset.ends,
            needs_restart=is_at_restart,
            loses=self.exemption.twin_loses if self.is_exempt else 0,
            needs_database=self.is_exempt and self.exemption.permits == "exit",
            is_unfamiliar=self.doubt == "unfamiliar",
            busy_at=FAULT_AT + FAULT_SECONDS if self.doubt == "busy" else math.inf,
            restart_seconds=25 if self.doubt == "slow-restart" else 0,
            has_queue=self.bug.name == "overflows",
            declines_some=self.bug.name == "declines",
            ignores_stop=self.fault.name == "forced-stop",
        )


@cache
def list_cases() -> Sequence[Case]:
    """Return the broken systems, in a fixed order of which each prefix is a fair sample."""
    tables = BUGS.values(), ONSETS.values(), WORKLOADS.values(), EXEMPTIONS.values(), DOUBTS, FAULTS.values()
    cases = (Case(*values) for values in itertools.product(*tables))
    return sorted(
        (case for case in cases if _can_be_built(case) and not _may_be_permitted(case)),
        key=lambda case: (case.seed, case.name),
    )


def draw_sample(cases: Sequence[Case], seed: int) -> list[Case]:
    """Return the cases in an order for this seed, in which every third tests an application's `unless`.

    Those take turns by bug, exemption and fault, because a uniform sample would have few of each.
    """
    shuffled = Random(seed).sample(cases, len(cases))
    counts, turns = Counter[tuple[Bug, Exemption, Fault]](), dict[Case, int]()
    for case in filter(_tests_unless_of_application, shuffled):
        stratum = case.bug, case.exemption, case.fault
        turns[case] = counts[stratum]
        counts[stratum] += 1
    aimed = sorted(turns, key=turns.__getitem__)
    others = [case for case in shuffled if case not in turns]
    examples = {case.bug: case for case in others}  # some bugs have very few cases
    others.sort(key=lambda case: case is not examples[case.bug])
    rounds = itertools.zip_longest(aimed, others[::2], others[1::2])
    return [case for some in rounds for case in some if case]


def _tests_unless_of_application(case: Case) -> bool:
    harms_data = case.bug.kind in ("loss", "wrong data") and case.workload.promise is None
    return harms_data and case.exemption.has_unless and case.fault.victim == "server" and case.doubt == "none"


def find_case(name: str) -> Case:
    """Return the case or twin of this name. Raises LookupError."""
    case = _index_cases().get(name.removesuffix(".twin"))
    if case is None:
        raise LookupError(
            f"no case is called {name}; a name is {'.'.join(DIMENSIONS)}, and --list prints them"
        )
    return case.twin if name.endswith(".twin") else case


@cache
def _index_cases() -> Mapping[str, Case]:
    return _index(*list_cases())


def _can_be_built(case: Case) -> bool:
    bug, onset, fault = case.bug, case.onset, case.fault
    has_fault = fault.name not in ("none", "missed")
    doubt_fits = {
        "none": True,
        # Words that the set-up saw are familiar, and a few seconds of other words prove nothing.
        "unfamiliar": onset.name not in ("start", "brief"),
        "busy": fault.victim is not None,
        # After that restart, the run has too few operations to show a bug.
        "slow-restart": fault.restarts_server and onset.begins < FAULT_AT,
    }
    # A register's next write hides its loss. Only after a fault must a run read older data.
    is_overwritten = bug.name == "forgets" and case.workload.promise == "register" and onset.name != "fault"
    has_no_old_data = bug.name == "unreadable" and case.behaviour.loses == math.inf
    return (
        case.workload.name in bug.workloads.split()
        and onset.name in bug.onsets.split()
        and (has_fault or onset.name != "fault")
        and (case.workload.promise is None or case.exemption.name != "unless-failover")
        and (fault.restarts_server or bug.name != "skips-flush")
        and doubt_fits[case.doubt]
        and not (is_overwritten or has_no_old_data)
    )


def _may_be_permitted(case: Case) -> bool:
    """Return whether a correct system could give the same history, by using its exemption."""
    if not case.is_exempt:
        return False
    bug, workload = case.bug, case.workload
    if bug.name == "skips-flush":
        return True
    if bug.name == "forgets" and case.exemption.name == "unless-failover":
        return True  # the failover may last until the latest onset
    begins_before = case.onset.begins < FAULT_AT
    is_proven_before = begins_before and (
        bug.kind == "crash" or (bug.kind != "outage" and workload.shows_violations_at_once)
    )
    if case.exemption.permits == "anything":
        # A fault of the other service cannot undo what the server acknowledged before it.
        is_done_before = begins_before and bug.kind != "outage" and case.fault.victim == "other"
        return not (is_proven_before or is_done_before)
    # A permitted loss of all data also takes the wrong data from before it.
    is_erased = bug.kind == "wrong data" and case.exemption.twin_loses == math.inf
    if case.exemption.permits == "loss" and (bug.kind == "loss" or is_erased) and not is_proven_before:
        is_over_by_restart = (
            case.onset.name != "late" if bug.name == "forgets" else case.onset.ends < FAULT_AT
        )
        return is_over_by_restart or case.doubt == "slow-restart"
    return False
