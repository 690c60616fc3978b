"""Decides which of a recording's failed images are bugs, and which of those differ. It starts no process.

Rules
-----
1. The *control* is the image of the last instant, without any loss. If it fails, the images may lack
   something that the system needs, such as files elsewhere. No failure counts then, unless a real restart
   fails in the same way. That bug is reported if the images show no other.
2. Files elsewhere may also outlive the run, and then fit only its last state. So a failure needs an earlier
   image without a loss that passes too, or again a real restart that fails.
3. Many bugs share a symptom, such as a lost write. So a failure is also new if its *sign* is: an unusual
   warning in its logs. The sign counts only if the nearest image without it lacks the symptom. A far larger
   loss is new too.
4. A failed image is run again. A failure that depends on a time bound, or is new only by its sign, counts
   only if it repeats each time. An exit without a stack trace counts if it repeats at all.
5. An image with only open failures gets no further check, and is the duplicate of no other image.
6. After the end of a night's budget, one confirmed failure is enough.
7. A failed power cut is reduced to the losses that it needs, and the repeats run the reduced image.
8. If only POSIX permits a failed image, the *ordinary* image of its point is checked, and takes its place if
   it fails too. Otherwise it must fail in each repeat. A portability finding hides no other failure.
9. A kill's image may lack pages of mapped files. Its failure must remain under each guess of their contents,
   and the earlier image must pass with random ones. Otherwise it is in doubt, unless a real restart fails.
10. An image lacks the memory of a protected service. So a failure other than an exit counts only if live
   crashes at its place show it too, or if it is a loss that the same image lacks without the power cut.
   Otherwise it is in doubt, unless the service has no files, so that every image fails. The search goes on,
   also after a failed control. The places of the largest losses get their live crashes first, side by side.
"""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, NamedTuple

from splitbrain.harness import store
from splitbrain.harness.crash_images import thorough
from splitbrain.harness.crash_images.mapped_pages import GUESSES, Guess
from splitbrain.harness.crash_images.points import NodeLoss, Point
from splitbrain.harness.crash_images.recording import NoImages, Recording
from splitbrain.harness.crash_images.reduction import Reduction
from splitbrain.harness.crash_images.signs import Signs
from splitbrain.harness.faults.kinds import KILL
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.reading.confirmation import Repetition, RerunResult, judge_rerun
from splitbrain.harness.reading.judge.doubts import has_missed_time_bound
from splitbrain.harness.reading.judge.images import is_portability_required
from splitbrain.harness.reading.judge.losses import count_losses, is_far_larger, list_lost_writes
from splitbrain.harness.reading.judge.resumed import UNREAD
from splitbrain.harness.reading.judge.third_party import report_findings
from splitbrain.harness.records.failure_kinds import LOST_WRITE, format_title, get_kind
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.store import Results
from splitbrain.harness.store.anomalies import list_deciding_problems, list_deciding_verdicts
from splitbrain.harness.store.signatures import NOT_RECOVERED, list_keys
from splitbrain.harness.verdict import Verdict

REPEATS = 2

_LOSSES = (LOST_WRITE, "missing-ids")
_CONTROLS_MAX = 2
_NEIGHBORS_MAX = 3
_LIVE_PLACES_MAX = 4
"""At how many places live crashes are tried for one symptom. Each repeats the recorded run."""
_EARLIER_SHARES = (0.9, 0.6, 0.3)
"""The instants of the earlier images, between the first operation and a failure."""


@dataclass(eq=False)
class Failure:
    """A failed image with its first run, and the outcome of its further checks."""

    point: Point
    directory: Path
    """That of its `ThoroughJob`."""
    results: Results
    logged: frozenset[str]
    """The signs in the nodes' logs."""
    symptom: str = ""
    sign: str = ""
    neighbor: Point | None = None
    """The image that has yet to show whether the sign belongs to the symptom."""
    tried_neighbors: list[Point] = field(default_factory=list)
    repeats: Repetition = field(default_factory=Repetition)
    earlier_tries: int = 0
    is_genuine: bool = False
    """Whether an earlier image or a real restart has shown that the crash is to blame, and not the image."""
    reduction: Reduction = field(default_factory=Reduction)
    has_ordinary_pass: bool = False
    guesses: list[bool] = field(default_factory=list)
    """For each of `GUESSES` so far, whether the failure remained."""
    doubt: str = ""
    """Why the failure neither counts nor permits a pass."""
    live_summary: str = ""
    """The failure of the live crash that has confirmed it at its place."""

    @property
    def runs(self) -> int:
        return self.repeats.runs

    @property
    def failures(self) -> int:
        return self.repeats.failures

    @property
    def is_posix_only(self) -> bool:
        return any(loss.is_posix_only for _, loss in self.reduction.losses)

    def list_red_keys(self) -> list[str]:
        """Return the image's keys without those of open failures."""
        open_keys = {standing.key for standing in self.results.standings if standing.status == "open"}
        return [key for key in list_keys(self.results) if key not in open_keys]

    def count_lost_writes(self) -> int:
        evidence = (one for verdict in list_deciding_verdicts(self.results) for one in verdict.evidence)
        return sum(len(list_lost_writes(one)) for one in evidence)

    def is_among(self, names: Collection[str]) -> bool:
        return all(one in names for one in (self.symptom, self.sign) if one)


class Check(NamedTuple):
    """One start of the cluster, and the failure that it examines, if any."""

    role: Literal[
        "first", "control", "ordinary", "neighbor", "guess", "earlier", "reduction", "repeat", "real restart"
    ]
    point: Point
    failure: Failure | None = None


class Observation(NamedTuple):
    """What a check has shown."""

    directory: Path
    results: Results | None = None
    logged: frozenset[str] = frozenset()
    error: str = ""
    """Why it has no results."""
    losses: Sequence[NodeLoss] = ()
    seconds: float = 0.0
    has_missed: bool = False
    """Whether a live run never came to the place of its image."""

    @property
    def symptoms(self) -> list[str]:
        results = self.results
        return list_keys(results) if results and results.outcome in store.FAILED else []

    @property
    def outcome(self) -> store.Outcome:
        return self.results.outcome if self.results else "unknown"

    @property
    def summary(self) -> str:
        return (self.results.summary if self.results else self.error).partition("\n")[0].removesuffix(".")

    def has_recovered(self) -> bool:
        return self.results is not None and thorough.has_recovered(self.results)

    def has_judged_data(self) -> bool:
        """Return whether the check has failed, or could have shown a loss."""
        problems = self.results.problems if self.results else []
        is_read = all(problem.code != UNREAD for problem in problems)
        return self.outcome in store.FAILED or (self.outcome in store.KEPT and is_read)

    def judge(self, symptom: str) -> RerunResult:
        """Return what the check says about a symptom. A recovery passes, however short its history is."""
        outcome = self.outcome if self.symptoms else "valid" if self.has_recovered() else None
        return judge_rerun(outcome, has_key=symptom in self.symptoms)

    def to_failure(self, point: Point) -> Failure:
        assert self.results is not None
        nodes = (problem.node for problem in list_deciding_problems(self.results) if problem.node)
        return Failure(
            point,
            self.directory,
            self.results,
            self.logged,
            self.symptoms[0],
            reduction=Reduction(self.losses, next(nodes, None)),
        )


@dataclass
class Tally:
    """What a search has done."""

    quick: Counter[str] = field(default_factory=Counter)
    """The number of quick checks at each place."""
    thorough: Counter[str] = field(default_factory=Counter)
    """The number of thorough checks at each place, and for each sign."""
    outcomes: Counter[str] = field(default_factory=Counter)
    """The outcomes of the thorough checks that came to a verdict."""
    undecided: list[str] = field(default_factory=list)
    """Why each other check has none."""
    known: set[str] = field(default_factory=set)
    """The symptoms that were seen and skipped, because the hunt has them already."""
    logged: dict[str, tuple[LoggedError, str, bytes]] = field(default_factory=dict)
    """The programming errors that a cluster logged and survived, by name, with the place and the log."""
    untested: Counter[str] = field(default_factory=Counter)
    """What the thorough checks that passed could not show."""
    findings: dict[str, Verdict] = field(default_factory=dict)
    """The findings about the third-party services that failed on an image which crashed them, by title."""
    allowed: str = ""
    """The first violation that the system's promise allows."""
    doubts: dict[str, str] = field(default_factory=dict)
    """Why a symptom neither counts nor permits a pass."""


class Triage:
    """The failed images of one recording. Each waits, is examined, and is then confirmed or dropped."""

    def __init__(self, recording: Recording, signs: Signs, tally: Tally, failures_max: int = 1) -> None:
        self.known: set[str] = set()
        """The symptoms and signs of the failures that the hunt has."""
        self.known_losses: Mapping[str, int] = {}
        """The most writes that the hunt has seen lost with each symptom."""
        self.waiting: list[Failure] = []
        self.examined: list[Failure] = []
        self.confirmed: list[Failure] = []
        self.doubted: list[Failure] = []
        """The failures that their live crashes did not show."""
        self.open: list[Failure] = []
        """The first image of each open failure."""
        self.portability_findings: list[Failure] = []
        self.known_findings: Collection[str] = ()
        """The symptoms of the portability findings that need no second report."""
        self.list_standings: Callable[[Failure], list[Standing]] = lambda failure: []
        self.deadline = math.inf
        self.check_seconds = 0.0
        """About how long a check takes. A reduction must leave that much for the repeats."""
        self._recording, self._signs, self._tally, self._failures_max = recording, signs, tally, failures_max
        self._controls, self._are_images_sound = 0, False
        self._failed_control: Failure | None = None
        self._background: set[str] = set()
        """The symptoms to look past, because any restart has them."""
        self._control_losses: Mapping[str, int] = {}
        """How many writes a failed control has lost with each of those."""
        self._forgotten: set[str] = set()
        """The background's symptoms that only images have. A live crash at a place can still show them."""

    def is_full(self) -> bool:
        # If no restart leaves a cluster that serves, the images can show nothing else.
        is_blind = any(one.symptom in self._list_usual(one) for one in self.confirmed)
        is_late = bool(self.confirmed) and time.monotonic() > self.deadline
        return is_blind or is_late or len(self.confirmed) >= self._failures_max

    def _list_usual(self, failure: Failure) -> set[str]:
        """Return the symptoms of any restart, without those with which this failure has lost far more."""
        losses = count_losses(failure.results)
        usual = self._control_losses.items()
        return self._background - {key for key, lost in usual if is_far_larger(losses.get(key, 0), lost)}

    def would_be_red(self, failure: Failure) -> bool:
        return not failure.is_posix_only or is_portability_required(self._recording.record.plan)

    def list_protected(self, point: Point) -> Sequence[str]:
        return self._recording.protected.get(point.crash, ())

    def list_unconfirmed(self) -> list[Failure]:
        return [*self.examined, *self.waiting, *filter(None, [self._failed_control])]

    def list_overdue(self) -> list[Failure]:
        """Return the failures that would be new and red, if the end of a budget has left them unconfirmed."""
        if time.monotonic() <= self.deadline and self.is_full():
            return []
        return self.select_new(self.list_unconfirmed())

    def select_new(self, failures: Iterable[Failure]) -> list[Failure]:
        """Return the failures that would be new and red if they were confirmed, the largest loss first."""
        red = (one for one in failures if self.would_be_red(one) and not one.results.is_open)
        new = (one for one in red if not (self._is_duplicate(one) or self._is_inevitable(one)))
        return sorted(new, key=Failure.count_lost_writes, reverse=True)

    def _is_inevitable(self, failure: Failure) -> bool:
        """Return whether any image would fail in this way, because it has nothing of a protected service."""
        if not self._may_need_memory(failure):
            return False
        if self._recording.doubt and get_kind(failure.symptom) in _LOSSES:
            return True
        usual = list_keys(self._failed_control.results) if self._failed_control else self._forgotten
        return failure.symptom in usual and {*self.list_protected(failure.point)} <= {
            *self._recording.fileless
        }

    def awaits_live_crash(self) -> bool:
        return any(map(self._may_need_memory, self.select_new(self.list_unconfirmed())))

    def needs_aimed_crash(self, point: Point) -> bool:
        """Return whether a real restart must hit the point's place. Otherwise any kill will do."""
        may_lack_pages = self._recording.lacks_mapped_pages() and not point.is_power_cut
        return bool(self.list_protected(point) or (may_lack_pages and point.place))

    # --- What to check next

    def examine_waiting(self) -> None:
        """Examine the waiting failures that differ. A duplicate waits until its original is decided."""
        ranked = sorted(self.waiting, key=self._rank)
        for failure in ranked if self._are_images_sound else ():
            self._name(failure)
            has_room = len(self.examined) + len(self.confirmed) < self._failures_max
            is_doubted = self._has_usual_doubt(failure)
            if is_doubted or self._note_if_known(failure):
                self.waiting.remove(failure)
            elif has_room and not self._has_original(failure):
                self.waiting.remove(failure)
                self.examined.append(failure)

    def _rank(self, failure: Failure) -> tuple[bool, int, int]:
        """More symptoms and a larger loss show more of a bug."""
        return failure.is_posix_only, -len(list_keys(failure.results)), -failure.count_lost_writes()

    def _has_original(self, failure: Failure) -> bool:
        """Return whether the examined failures decide this one too. A live crash tests only its own place."""
        alike = [one for one in self.examined if one.symptom == failure.symptom]
        if alike and all(map(self._may_need_memory, [failure, *alike])):
            return not _deserves_live_crash(failure, [*alike, *self.doubted])
        return self._is_duplicate(failure, self.examined)

    def _has_usual_doubt(self, failure: Failure) -> bool:
        """Return whether the failure would only end in the doubt that an earlier one has raised."""
        if self._may_need_memory(failure):
            return not _deserves_live_crash(failure, self.doubted)
        is_doubted = failure.symptom in self._tally.doubts and self._may_need_unseen_pages(failure)
        return is_doubted and not self._has_far_larger_loss(failure, self.doubted)

    def examine_failed_control(self) -> None:
        """Examine the failure that any restart has, unless the images have shown another."""
        control, self._failed_control = self._failed_control, None
        if control and not self.confirmed and not self._note_if_known(control):
            self.examined.append(control)

    def choose_check(self, running: Collection[Check]) -> Check | None:
        """Return the next check that the control or an examined failure needs."""
        if self._are_images_sound:
            return next(filter(None, (self._choose_check_of(one, running) for one in self.examined)), None)
        point = Point(self._recording.list_victims(KILL.name)[0], self._recording.end_ns)
        check = Check("real restart" if self._failed_control else "control", point, self._failed_control)
        return None if check in running else check

    def _choose_check_of(self, failure: Failure, running: Collection[Check]) -> Check | None:
        roles = [one.role for one in running if one.failure is failure]
        if failure.is_posix_only and not failure.has_ordinary_pass:
            return None if roles else Check("ordinary", failure.point._replace(is_posix=False), failure)
        if failure.neighbor:
            return None if roles else Check("neighbor", failure.neighbor, failure)
        if self._may_need_memory(failure):
            return None if roles else self._choose_check_of_memory(failure)
        if self._may_need_unseen_pages(failure):
            return None if roles else self._choose_check_of_unseen_pages(failure)
        if not (failure.is_genuine or "earlier" in roles or "real restart" in roles):
            return self._choose_earlier_check(failure)
        if "reduction" in roles:
            return None
        has_time = time.monotonic() + 2 * self.check_seconds < self.deadline
        if has_time and (losses := failure.reduction.propose()) is not None:
            return Check("reduction", failure.point._replace(losses=losses), failure)
        point = failure.point
        if point.is_power_cut:
            point = point._replace(losses=failure.reduction.losses)
        started = failure.repeats.attempts + roles.count("repeat")
        return Check("repeat", point, failure) if started < REPEATS else None

    def _choose_earlier_check(self, failure: Failure, guess: Guess | None = None) -> Check:
        if failure.earlier_tries == len(_EARLIER_SHARES):
            return Check("real restart", failure.point, failure)
        point, zero_ns = failure.point, self._recording.zero_ns
        latest_ns = min(point.time_ns, self._recording.end_ns)  # a second crash comes after the recorded run
        time_ns = zero_ns + round((latest_ns - zero_ns) * _EARLIER_SHARES[failure.earlier_tries])
        earlier = Point(point.node, time_ns if self._recording.can_rebuild(time_ns) else zero_ns, guess=guess)
        return Check("earlier", earlier, failure)

    def _may_need_memory(self, failure: Failure) -> bool:
        is_certain = failure.is_genuine or failure.results.outcome == "crashed"
        return bool(self.list_protected(failure.point)) and not is_certain

    def _choose_check_of_memory(self, failure: Failure) -> Check:
        if _is_loss_in_power_cut(failure) and not failure.earlier_tries:
            return Check("earlier", failure.point._replace(losses=()), failure)
        return Check("real restart", failure.point, failure)

    def _may_need_unseen_pages(self, failure: Failure) -> bool:
        return self._recording.lacks_mapped_pages() and not (failure.point.is_power_cut or failure.is_genuine)

    def _choose_check_of_unseen_pages(self, failure: Failure) -> Check:
        if not (self._recording.has_all_writebacks and all(failure.guesses)):
            return Check("real restart", failure.point, failure)
        if left := GUESSES[len(failure.guesses) :]:
            return Check("guess", failure.point._replace(guess=left[0]), failure)
        return self._choose_earlier_check(failure, "random")

    # --- Which failures differ

    def _name(self, failure: Failure) -> None:
        sign = self._signs.choose_cause(failure.logged, self._list_names(self.examined))
        if failure.is_posix_only or failure.point.recording_file:  # quick checks see too few such images
            sign = ""
        failure.neighbor, tried = None, failure.tried_neighbors
        if sign and failure.results.outcome != "crashed" and len(tried) < _NEIGHBORS_MAX:  # exits have names
            failure.neighbor = self._signs.find_neighbor(failure.point, failure.logged - {sign}, tried)
        failure.sign = sign if failure.neighbor else ""
        failure.symptom = self._choose_symptom(failure)

    def _choose_symptom(self, failure: Failure, shared: Collection[str] = ()) -> str:
        """Return the most telling symptom that neither the control nor the neighbor shares, or ""."""
        names, foreign = self._list_names(), (self._list_usual(failure) - self._forgotten).union(shared)
        own = (one for one in failure.list_red_keys() if one not in foreign)
        return min(
            own,
            key=lambda one: (
                one in self._forgotten,
                bool(failure.sign) and get_kind(one) == NOT_RECOVERED,
                one in names,
            ),
            default="",
        )

    def _list_names(self, others: Iterable[Failure] = ()) -> set[str]:
        """Return the symptoms and signs of the known and the confirmed failures, and of these others."""
        failures = *self.confirmed, *others
        return self.known.union(*([one.sign, *one.list_red_keys()] for one in failures))

    def _is_duplicate(self, failure: Failure, others: Sequence[Failure] = ()) -> bool:
        """Return whether the known and the confirmed failures, and these others, show all that it shows."""
        is_named = failure.is_among(self._list_names(others))
        return is_named and not self._has_far_larger_loss(failure, others)

    def _has_far_larger_loss(self, failure: Failure, others: Sequence[Failure] = ()) -> bool:
        def count(one: Failure) -> int:
            return count_losses(one.results).get(failure.symptom, 0)

        known = [self.known_losses.get(failure.symptom, 0), *map(count, (*self.confirmed, *others))]
        return is_far_larger(count(failure), max(known))

    def _build_failure(self, point: Point, seen: Observation) -> Failure:
        failure = seen.to_failure(point)
        failure.results.standings = self.list_standings(failure)
        failure.symptom = next(iter(failure.list_red_keys()), failure.symptom)
        return failure

    def _note_if_known(self, failure: Failure) -> bool:
        """Return whether a failure shows nothing new, and count it if so."""
        if failure.results.is_open:
            failure.symptom, failure.sign = list_keys(failure.results)[0], ""
            self._tally.known.add(failure.symptom)
            noted = {standing.name for image in self.open for standing in image.results.standings}
            if any(standing.name not in noted for standing in failure.results.standings):
                self.open.append(failure)
            return True
        if failure.symptom and not self._is_duplicate(failure):
            return False
        self._tally.known |= self.known.intersection(list_keys(failure.results))
        return True

    # --- What a check has shown

    def learn(self, check: Check, seen: Observation) -> None:
        """Take in a check that has ended. Raises NoImages if the images lack some of the system's state."""
        for finding in report_findings(seen.results.problems if seen.results else ()):
            self._tally.findings.setdefault(finding.summary, finding)
        is_usual = seen.symptoms and {*seen.symptoms} <= self._background and not check.point.is_power_cut
        if seen.outcome == "valid" or is_usual:
            self._signs.passes.update(seen.logged)
        elif seen.symptoms and check.role == "first":
            self._signs.failures.update(seen.logged)
        failure = check.failure
        if check.role == "control":
            self._learn_control(check.point, seen)
        elif failure is None:
            self._learn_first(check.point, seen)
        elif failure not in self.list_unconfirmed():  # its symptom was confirmed at another place meanwhile
            return
        elif check.role == "ordinary":
            self._learn_ordinary(failure, check.point, seen)
        elif check.role == "reduction":
            has_failed = self._adopt_run(failure, check.point, seen)
            failure.reduction.learn(seen.losses, seen.seconds, has_failed=has_failed)
        elif check.role == "neighbor":
            self._learn_neighbor(failure, check.point, seen)
        elif check.role == "guess":
            failure.guesses.append(failure.symptom in seen.symptoms)
        elif check.role == "real restart":
            self._learn_real_restart(failure, seen)
        elif check.role == "earlier":
            failure.is_genuine = seen.has_recovered() or self._has_only_other_bugs(seen, failure)
            failure.earlier_tries += 1
        else:
            failure.repeats.results.append(seen.judge(failure.symptom))
            if check.point != failure.point:
                self._adopt_run(failure, check.point, seen)
        is_examined = failure in self.examined  # a live crash may just have confirmed it
        if failure and is_examined and failure.is_genuine and failure.repeats.attempts == REPEATS:
            self._conclude(failure)

    def _has_only_other_bugs(self, seen: Observation, failure: Failure) -> bool:
        """Return whether an earlier image has failed only in ways that do not explain the failure."""
        if seen.results is None or seen.outcome != "invalid":
            return False
        others = self._background | self._list_names() if self._background or failure.sign else set()
        earlier, own = (count_losses(one).get(failure.symptom, 0) for one in (seen.results, failure.results))
        if not (earlier and failure.symptom in self._control_losses and is_far_larger(own, earlier)):
            others -= {failure.symptom}
        return {*seen.symptoms} <= others

    def _learn_first(self, point: Point, seen: Observation) -> None:
        tally = self._tally
        if seen.results is None or seen.outcome not in store.KEPT | store.FAILED:
            tally.undecided.append(seen.summary)
            return
        tally.thorough[point.place] += 1
        tally.outcomes[seen.outcome] += 1
        tally.untested.update(seen.results.untested)
        if seen.outcome == "allowed":
            tally.allowed = tally.allowed or seen.summary
        if seen.symptoms:
            self._name(failure := self._build_failure(point, seen))
            if not self._note_if_known(failure):
                self.waiting.append(failure)

    def _learn_control(self, point: Point, seen: Observation) -> None:
        self._controls, self._are_images_sound = self._controls + 1, seen.has_recovered()
        if seen.symptoms:
            self._failed_control = self._build_failure(point, seen)
            if {*self._failed_control.list_red_keys()} <= self.known and seen.outcome == "invalid":
                self._accept_failed_control(self._failed_control, seen.symptoms)
        elif not self._are_images_sound and self._controls == _CONTROLS_MAX:
            raise NoImages(f"it is unknown whether the cluster recovers from its last state: {seen.summary}")

    def _adopt_run(self, failure: Failure, point: Point, seen: Observation) -> bool:
        """Make a reduced image the failure's own if it shows that failure, and return whether it does."""
        if failure.symptom not in seen.symptoms or (failure.sign and failure.sign not in seen.logged):
            return False
        failure.point, failure.directory = point, seen.directory
        failure.results = self._build_failure(point, seen).results
        return True

    def _learn_ordinary(self, failure: Failure, point: Point, seen: Observation) -> None:
        self._learn_first(point, seen)
        is_reported = failure.symptom in self.known_findings and not self.would_be_red(failure)
        failure.has_ordinary_pass = seen.outcome in store.KEPT
        if is_reported or seen.symptoms:
            self.examined.remove(failure)
        elif not failure.has_ordinary_pass:
            self._drop(
                failure, f"it is unknown whether “{format_title(failure.symptom)}” can occur on ext4 or XFS"
            )

    def _learn_neighbor(self, failure: Failure, point: Point, seen: Observation) -> None:
        if not self._list_names(self.examined + self.waiting).issuperset(seen.symptoms):
            self._learn_first(point, seen)
        own, failure.neighbor = self._choose_symptom(failure, seen.symptoms), None
        if failure.sign not in seen.logged:
            if not own:
                self._signs.refuted.add(failure.sign)
            elif seen.outcome in {*store.KEPT, "invalid"}:
                failure.symptom = own
                return
        failure.tried_neighbors.append(point)
        self.examined.remove(failure)
        self.waiting.insert(0, failure)

    def _learn_real_restart(self, failure: Failure, seen: Observation) -> None:
        ours = list_keys(failure.results)
        # A run that goes on after its restart may show the same damage as another anomaly.
        is_alike = seen.outcome == "invalid" and not _list_checkers(seen.results).isdisjoint(
            _list_checkers(failure.results)
        )
        if not (is_alike or (seen.outcome == failure.results.outcome and failure.symptom in seen.symptoms)):
            summary = Observation(failure.directory, failure.results).summary
            if self._may_need_memory(failure):
                self._doubt_memory(failure, summary, seen)
                return
            if self._are_images_sound and self._may_need_unseen_pages(failure):
                self.examined.remove(failure)
                self._doubt(
                    failure,
                    f"the failure of a kill's image ({summary}) may depend on writes through mmap that the "
                    f"journal had not seen ({', '.join(self._recording.mapped_files)}); "
                    "--nemesis=kill:all,crash-images:power does not need them",
                )
                return
            states = "early states" if self._are_images_sound else "last state"
            lost = "only writes through mmap" if self._recording.has_mapped_writes else "nothing"
            why = "did not fail in that way, so the system or its adapter may keep state outside `data`"
            if seen.outcome not in store.KEPT | store.FAILED:
                why = f"came to no verdict ({seen.summary}); try --nemesis=kill:all"
            elif self._recording.has_mapped_writes:
                why = "did not fail in that way; --nemesis=power:all shows whether it needs those writes"
            reason = (
                f"the cluster did not recover even from its {states}, with {lost} lost ({summary}). "
                f"A real restart {why}"
            )
            if ":" in self._recording.record.workload:
                reason += ". If the workload's clients share state, set `continues_after_crash = False`"
            if not (self._are_images_sound and (self.examined[1:] or failure.symptom in self.known)):
                raise NoImages(reason)
            self._drop(failure, reason)  # the other failures have their own evidence
            return
        failure.is_genuine = True
        if not self._are_images_sound:
            self._accept_failed_control(failure, [*ours, *seen.symptoms])
        elif self.list_protected(failure.point):
            failure.live_summary = seen.summary
            # The live crash is the best repeat. A power cut still needs its reduction, and a sign its proof.
            if not (failure.point.is_power_cut or failure.symptom in self._list_names()):
                failure.repeats.results.append("failed")
                self._confirm(failure)

    def _doubt(self, failure: Failure, why: str) -> None:
        failure.doubt = self._tally.doubts[failure.symptom] = why
        self.doubted.append(failure)

    def _doubt_memory(self, failure: Failure, summary: str, live: Observation) -> None:
        result = "did not" if live.outcome in store.KEPT else f"had another result ({live.summary})"
        if live.has_missed and live.outcome in store.KEPT:
            result = "never reached its location"
        hosts = ", ".join(self.list_protected(failure.point))
        self._doubt(
            failure,
            f"an image failed ({summary}), but kills during a run {result}. The image may only lack what "
            f"{hosts} had in memory. If a service stores all that it acknowledges in `data`, let it be "
            "crashed too",
        )
        if self._are_images_sound:
            self.examined.remove(failure)
        else:
            self._are_images_sound, self._failed_control = True, None
            self._background = {*list_keys(failure.results)}
            self._forgotten = {*self._background}

    def _accept_failed_control(self, control: Failure, symptoms: Collection[str]) -> None:
        """Go on with the images, although any restart gives these symptoms."""
        self._are_images_sound, self._background, control.is_genuine = True, {*symptoms}, True
        self._control_losses = count_losses(control.results)
        self._signs.refuted |= control.logged
        self._tally.outcomes[control.results.outcome] += 1
        if control.results.outcome != "invalid":
            self.examined, self._failed_control = [control], None

    def _conclude(self, failure: Failure) -> None:
        has_old_symptom = bool(failure.sign) and failure.symptom in self._list_names()
        needs_all = has_old_symptom or failure.is_posix_only
        if failure.failures >= (REPEATS if needs_all else _count_needed_repeats(failure.results)):
            if self.would_be_red(failure):
                self._confirm(failure)
            else:
                self.examined.remove(failure)
                self.portability_findings.append(failure)
                self.known_findings = {*self.known_findings, failure.symptom}
        else:
            title = format_title(failure.symptom)
            why = f"“{title}” may be due to load: it repeated in {failure.failures} of {REPEATS}"
            self._drop(failure, why)

    def _confirm(self, failure: Failure) -> None:
        """Count the failure, and stop examining the same one at other places."""
        self.confirmed.append(failure)
        self.examined.remove(failure)
        if self.list_protected(failure.point):
            names = failure.symptom, failure.sign
            self.examined = [
                one for one in self.examined if not one.is_among(names) or self._has_far_larger_loss(one)
            ]

    def _drop(self, failure: Failure, why: str) -> None:
        self.examined.remove(failure)
        self._background.discard(failure.symptom)  # a control that does not repeat excuses no later image
        name = failure.symptom, failure.sign, failure.is_posix_only
        alike = [other for other in self.waiting if (other.symptom, other.sign, other.is_posix_only) == name]
        self.waiting = [one for one in self.waiting if one not in alike]
        for one in (failure, *alike):
            self._tally.outcomes[one.results.outcome] -= 1
            self._tally.undecided.insert(0, why)


def _deserves_live_crash(failure: Failure, tried: Iterable[Failure]) -> bool:
    """Return whether the failure has a new place within the limit, or a far larger loss than those tried."""
    alike = [one for one in tried if one.symptom == failure.symptom and one.point.place]
    places = {one.point.place for one in alike}
    if failure.point.place not in places and len(places) < _LIVE_PLACES_MAX:
        return True
    return failure.count_lost_writes() > 2 * max(map(Failure.count_lost_writes, alike))


def _is_loss_in_power_cut(failure: Failure) -> bool:
    return bool(failure.reduction.losses) and get_kind(failure.symptom) in _LOSSES


def _list_checkers(results: Results | None) -> set[str]:
    return {one.checker for one in list_deciding_verdicts(results)} if results else set()


def _count_needed_repeats(results: Results) -> int:
    if has_missed_time_bound([one for one in results.verdicts if one.valid == "invalid"], results.problems):
        return REPEATS
    has_trace = any(one.error and one.error.frame for one in results.problems)
    return int(results.outcome == "crashed" and not has_trace)
