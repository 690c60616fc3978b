"""Spends a budget on the images of one recording, until one of them fails.

Rules
-----
1. Only the thorough check finds a failure. The quick check tells it which images to try first.
2. The *control* is the image of the last instant, without any loss. If it fails, the images may lack
   something that the system needs, such as files elsewhere. No failure counts then, unless a real restart
   fails in the same way. That bug is reported if the images show no other.
   Files elsewhere may also outlive the run, and then fit only its last state. So a failure needs an earlier
   image without a loss that passes too, or again a real restart that fails.
3. A sign that most images have is normal for a lone node. Any other gets a few thorough checks, and more for
   an exit. Every third thorough check goes to the next place in turn, because a loss may give no sign.
4. A failed image is run again while the other checks pause, because they saturate the machine. A failure
   that depends on a time bound counts only if it repeats each time, and an exit without a stack trace only if
   it repeats at all.
5. No check begins after the budget, except for a sign of an exit that has had none, and for repeats.
6. Quick checks get half of the slots. A thrifty search ends after `_LEAST_SHARE` of its budget, once each
   place has had a quick check, and each unusual sign a thorough one, in this run or an earlier one.
"""

from __future__ import annotations

import math
import shutil
import tempfile
import time
from bisect import insort
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Collection, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from splitbrain.harness import store
from splitbrain.harness.crash_images import quick, thorough
from splitbrain.harness.crash_images.jobs import (
    QUICK_POINTS_MAX,
    ImageJob,
    QuickJob,
    RealRestartJob,
    Role,
    ThoroughJob,
    save_recording,
)
from splitbrain.harness.crash_images.points import Point, Points
from splitbrain.harness.crash_images.recording import NoImages, Recording
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.run.lateness import has_missed_time_bound
from splitbrain.harness.store import Results
from splitbrain.harness.store.signatures import (
    CRASHED,
    FailureSignature,
    choose_title,
    list_failure_signatures,
)
from splitbrain.harness.workers.expectation import ORDINARY_SECONDS, expect
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import JobGroup, JobResult, WorkerPool

REPEATS = 2

_CONTROLS_MAX = 2
_EARLIER_SHARES = (0.9, 0.6, 0.3)
"""The instants of the earlier images, between the first operation and a failure."""
_LOGGED_MAX = 3
_CHECKS_BY_SIGN = {quick.EXIT: 4, quick.BUG: 2, quick.HANG: 2, quick.WARNING: 2}
_LEAST_SHARE = 0.4
_THOROUGH_MIN = 4
_FAST_CONTROL_SECONDS = 20.0
"""If the whole control took less under the search's load, that load does not explain a missed recovery."""
_STUCK_MAX = 4
"""How many clusters may wait for their time bound without taking up one of the pool's slots."""
_PROGRESS_SECONDS = 10.0


@dataclass
class Failure:
    """A failed image with its first run, and the outcome of its repeats."""

    job: ThoroughJob
    results: Results
    symptom: str
    started: int = 0
    ended: int = 0
    runs: int = 0
    """How many repeats came to a verdict."""
    failures: int = 0
    earlier_tries: int = 0
    is_genuine: bool = False
    """Whether an earlier image or a real restart has shown that the crash is to blame, and not the image."""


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
    allowed: str = ""
    """The first violation that the system's promise allows."""


class ImageSearch:
    """The search of one recording. Creating it raises NoImages if the recording has no point."""

    def __init__(
        self, recording: Recording, scratch: Path, earlier: Tally, known_symptoms: Collection[str] = ()
    ) -> None:
        """`earlier` has the checks of earlier runs, which decide whose turn it is."""
        self.points = Points(recording, Random(f"{recording.record.seed}/images"))
        if not self.points.counts:
            if recording.gaps[1:]:
                raise NoImages("the files beside `data` kept changing; keep the system's data in it")
            raise NoImages("no node changed a file in its directory `data`; keep the system's data there")
        self.tally = Tally()
        self._file = save_recording(recording, scratch)
        self._recording, self._scratch, self._known = recording, scratch, known_symptoms
        self._earlier: Mapping[str, int] = earlier.thorough
        self._quick = self.points.list_in_turns(earlier.quick)
        self._checked_alone: set[Point] = set()
        self._turns = deque(self.points.list_in_turns(earlier.thorough))
        self._started: set[Point] = set()
        self._signs: Counter[str] = Counter()
        self._suspects: defaultdict[str, list[Point]] = defaultdict(list)
        self._failures: list[Failure] = []
        self._controls, self._are_images_sound = 0, False
        self._failed_control: Failure | None = None
        self._background: set[str] = set()
        """The symptoms to look past, if any restart fails."""
        self._untried = {place for place in self.points.counts if not earlier.quick[place]}
        self._deadline = self._latest_end = math.inf
        self._slots_min, self._stuck_max, self._control_seconds = 0, 0, math.inf

    def run(
        self, pool: LocalPool, seconds: float, print_line: Callable[[str], None], *, is_thrifty: bool = False
    ) -> Failure | None:
        """Return the first confirmed failure, if any, and close the pool. Raises NoImages."""
        printed = time.monotonic()
        self._latest_end, self._slots_min = printed + seconds, pool.least
        self._stuck_max = min(_STUCK_MAX, pool.most - pool.least)
        earliest_end = printed + seconds * (_LEAST_SHARE if is_thrifty else 1)
        with closing(JobGroup[ImageJob](pool)) as group:
            while (failure := self._find_confirmed_failure()) is None:
                self._deadline = self._latest_end if self._has_more_to_learn() else earliest_end
                self._stop_spare_quick_jobs([one.job for one in group.running.values()])
                self._start_jobs(group, pool)
                if not group.running:
                    if self._failed_control is None or self._failed_control.symptom in self._known:
                        break
                    self._failures, self._failed_control = [self._failed_control], None
                expect(ORDINARY_SECONDS, "in the crash images")  # the jobs have their own watchdogs
                for ended in group.wait(1.0):
                    self._learn(ended)
                for one in group.running.values():
                    self._learn_quick_updates(one)
                if time.monotonic() - printed > _PROGRESS_SECONDS:
                    printed = time.monotonic()
                    counts = f"{self.tally.quick.total():,} quick, {self.tally.outcomes.total():,} thorough"
                    print_line(
                        counts
                        + "".join(
                            f"; repeating: {choose_title(one.symptom, '')}" for one in self._failures[:1]
                        )
                    )
        return failure

    def get_unconfirmed_failure(self) -> Failure | None:
        """Return the failure that was being examined when `run` raised an exception."""
        return self._failures[0] if self._failures else self._failed_control

    def list_unchecked_signs(self) -> list[str]:
        """Return the unusual signs whose images had no thorough check."""
        return [sign for sign in self._list_due_signs() if not self.tally.thorough[sign]]

    def list_suspicious_places(self) -> set[str]:
        """Return the places of the unchecked signs. They must not lose their turn in the next run."""
        return {self._suspects[sign][0].place for sign in self.list_unchecked_signs()}

    # --- What to check next

    def _start_jobs(self, group: JobGroup[ImageJob], pool: WorkerPool) -> None:
        while True:
            jobs, slots = [*group.running.values()], pool.get_concurrency_limit()
            late = time.monotonic() - 2 * self._control_seconds
            stuck = sum(one.began < late and isinstance(one.job, ThoroughJob) for one in jobs)
            if len(jobs) >= max(slots, self._slots_min + min(stuck, self._stuck_max)):
                return
            if (job := self._choose_job([one.job for one in jobs])) is None:
                return
            group.start(job, job.directory.with_suffix(".txt"))

    def _has_more_to_learn(self) -> bool:
        has_new_sign = any(not self._earlier.get(sign) for sign in self.list_unchecked_signs())
        return has_new_sign or bool(self._untried) or len(self._started) < _THOROUGH_MIN

    def _count_quick_slots(self) -> int:
        is_over = time.monotonic() >= self._deadline and self._checked_alone
        return 0 if self._failures or is_over else self._slots_min // 2

    def _stop_spare_quick_jobs(self, running: Collection[ImageJob]) -> None:
        for job in [one for one in running if isinstance(one, QuickJob)][self._count_quick_slots() :]:
            job.stop()

    def _choose_job(self, running: Collection[ImageJob]) -> ImageJob | None:
        roles = [one.role for one in running if isinstance(one, ThoroughJob)]
        if self._failed_control and not self._are_images_sound:
            if not any(isinstance(one, RealRestartJob) for one in running):
                return RealRestartJob(recording_file=self._file, directory=self._make_directory())
        elif not self._are_images_sound and "control" not in roles:
            return self._make_job(Point(self._recording.record.nodes[0], self._recording.end_ns), "control")
        if self._failures:
            return self._confirm(self._failures[0], running) if self._are_images_sound else None
        signs = self._list_due_signs()
        if signs and signs[0].startswith(quick.EXIT) and not self.tally.thorough[signs[0]]:
            return self._check_suspect(signs[0])
        if time.monotonic() >= self._deadline and self._started:
            return None
        free = self._count_quick_slots() - sum(isinstance(one, QuickJob) for one in running)
        if self._quick and free > 0:
            return self._make_quick_job(free)
        if signs and len(self._started) % 3:
            return self._check_suspect(signs[0])
        while self._turns:
            if (point := self._turns.popleft()) not in self._started:
                return self._make_job(point, "turn")
        return None

    def _confirm(self, failure: Failure, running: Collection[ImageJob]) -> ImageJob | None:
        roles = [one.role if isinstance(one, ThoroughJob) else type(one) for one in running]
        if not (failure.is_genuine or "earlier" in roles or RealRestartJob in roles):
            if failure.earlier_tries == len(_EARLIER_SHARES):
                return RealRestartJob(recording_file=self._file, directory=self._make_directory())
            point, zero_ns = failure.job.point, self._recording.zero_ns
            time_ns = zero_ns + round((point.time_ns - zero_ns) * _EARLIER_SHARES[failure.earlier_tries])
            failure.earlier_tries += 1
            return self._make_job(
                Point(point.node, time_ns if self._recording.can_rebuild(time_ns) else zero_ns), "earlier"
            )
        if failure.started == REPEATS:
            return None
        failure.started += 1
        return self._make_job(failure.job.point, "repeat")

    def _list_due_signs(self) -> list[str]:
        ranks, total = {}, self.tally.quick.total()
        for sign, points in self._suspects.items():
            kind, checks = sign.partition(":")[0], self.tally.thorough[sign]
            is_normal = 2 * self._signs[sign] > total and (kind != quick.EXIT or checks)
            if not is_normal and not self._started.issuperset(points):
                order = quick.SIGNS.index(kind)
                ranks[sign] = bool(order), checks, self._earlier.get(sign, 0), order, self._signs[sign]
        return sorted(ranks, key=ranks.__getitem__)

    def _check_suspect(self, sign: str) -> ThoroughJob:
        point = next(one for one in self._suspects[sign] if one not in self._started)
        self.tally.thorough.update(name for name, points in self._suspects.items() if point in points)
        return self._make_job(point, "suspect")

    def _make_job(self, point: Point, role: Role) -> ThoroughJob:
        if role != "control":
            self._started.add(point)
        # A hunt's other trials do not pause. Their load would excuse every hang, after minutes of waiting.
        is_slow = self._control_seconds > _FAST_CONTROL_SECONDS
        return ThoroughJob(
            recording_file=self._file,
            directory=self._make_directory(),
            point=point,
            role=role,
            is_patient=role in ("control", "earlier") or (role == "repeat" and is_slow),
        )

    def _make_quick_job(self, free_slots: int) -> QuickJob:
        """Deal out the next points, so that the jobs of all free slots begin with the most urgent ones."""
        share = slice(0, free_slots * QUICK_POINTS_MAX, free_slots)
        points = self._quick[share]
        del self._quick[share]
        return QuickJob(
            recording_file=self._file,
            directory=self._make_directory(),
            points=points,
            deadline=self._latest_end,
        )

    def _make_directory(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self._scratch))

    # --- What a check has shown

    def _learn(self, ended: JobResult[ImageJob]) -> None:
        job, updates = ended.job, ended.updates
        error = updates.pop() if updates and isinstance(updates[-1], str) else ended.death
        if isinstance(job, ThoroughJob):
            if job.role == "control":
                self._control_seconds = time.monotonic() - ended.began
            self._learn_verdict(job, next(iter(updates), None), str(error))
        elif isinstance(job, RealRestartJob):
            self._learn_real_restart(next(iter(updates), None))
        elif isinstance(job, QuickJob):
            self._learn_quick_updates(ended)
            left = [point for point in job.points if point not in self._checked_alone]
            if error:
                self.tally.undecided.append(f"a node could not be started alone: {error}")
                if len(left) == len(job.points):
                    self._quick.clear()
            else:
                self._quick[:0] = left
        if not any(one and one.job is job for one in (*self._failures, self._failed_control)):
            shutil.rmtree(job.directory, ignore_errors=True)

    def _learn_quick_updates(self, progress: JobResult[ImageJob]) -> None:
        while progress.updates and isinstance(progress.updates[0], tuple):
            self._learn_signs(*progress.updates.pop(0))

    def _learn_signs(self, point: Point, signs: set[str]) -> None:
        self._checked_alone.add(point)
        self._untried.discard(point.place)
        self.tally.quick[point.place] += 1
        self._signs.update(signs)
        for sign in sorted(signs):
            kind, _, name = sign.partition(":")
            if kind == quick.EXIT and f"{CRASHED}: {name}" in self._known:
                self.tally.known.add(f"{CRASHED}: {name}")
                self._started.add(point)
            elif (
                sum(one.is_power_cut <= point.is_power_cut for one in self._suspects[sign])
                < _CHECKS_BY_SIGN[kind]
            ):
                # Kills go first, because a promise may allow the same damage after a power cut.
                insort(self._suspects[sign], point, key=lambda one: one.is_power_cut)

    def _learn_verdict(self, job: ThoroughJob, results: Results | None, error: str) -> None:
        has_recovered = results is not None and thorough.has_recovered(results)
        symptoms = list_failure_signatures(results) if results and results.outcome in store.FAILED else []
        summary = (results.summary if results else error).partition("\n")[0].removesuffix(".")
        for one in results.log_findings if results and len(self.tally.logged) < _LOGGED_MAX else ():
            log = (job.directory / "run" / "nodes" / one.node / "log").read_bytes()
            self.tally.logged.setdefault(one.name, (one, job.point.place or "no change", log))
        if job.role == "control":
            self._controls, self._are_images_sound = self._controls + 1, has_recovered
            if results is not None and symptoms:
                self._failed_control = Failure(job, results, symptoms[0])
                if {*symptoms} <= {*self._known} and results.outcome == "invalid":
                    self._accept_failed_control(self._failed_control, symptoms)
            elif not has_recovered and self._controls == _CONTROLS_MAX:
                raise NoImages(f"it is unknown whether the cluster recovers from its last state: {summary}")
        elif job.role == "earlier":
            self._failures[0].is_genuine = has_recovered or bool(symptoms and {*symptoms} <= self._background)
        elif job.role == "repeat":
            failure = self._failures[0]
            failure.ended += 1
            failure.runs += has_recovered or bool(symptoms)
            failure.failures += failure.symptom in symptoms
        elif results is None or not (symptoms or results.outcome in store.KEPT):
            self.tally.undecided.append(summary)
        else:
            self.tally.thorough[job.point.place] += 1
            self.tally.outcomes[results.outcome] += 1
            self.tally.untested.update(results.untested)
            if results.outcome == "allowed":
                self.tally.allowed = self.tally.allowed or summary
            if symptoms:
                self._add_failure(job, results)

    def _learn_real_restart(self, results: Results | None) -> None:
        control = self._failures[0] if self._are_images_sound else self._failed_control
        assert control is not None
        ours, real = (
            FailureSignature.from_results(control.results),
            results and FailureSignature.from_results(results),
        )
        if not (real and real.label == ours.label and (ours.detector or control.symptom in real.symptoms)):
            summary = control.results.summary.partition("\n")[0].removesuffix(".")
            states = "early states" if self._are_images_sound else "last state"
            lost = "only writes through mmap" if self._recording.has_mapped_writes else "nothing"
            why = "did not fail in that way, so the system or its adapter may keep state outside `data`"
            if results is None or results.outcome not in store.KEPT | store.FAILED:
                why = "came to no verdict; try --nemesis=kill:all"
            elif self._recording.has_mapped_writes:
                why = "did not fail in that way; --nemesis=power:all shows whether it needs those writes"
            raise NoImages(
                f"the cluster did not recover even from its {states}, with {lost} lost ({summary}). "
                f"A real restart {why}"
            )
        control.is_genuine = True
        if not self._are_images_sound:
            self._accept_failed_control(control, [*ours.symptoms, *real.symptoms])

    def _accept_failed_control(self, control: Failure, symptoms: Collection[str]) -> None:
        """Go on with the images, although any restart gives these symptoms."""
        self._are_images_sound, self._background = True, {*symptoms, *self._known}
        self.tally.outcomes[control.results.outcome] += 1
        control.is_genuine = True
        if control.results.outcome != "invalid":  # a cluster that does not serve can show nothing else
            self._failures, self._failed_control = [control], None
        else:
            self.tally.known.update({control.symptom}.intersection(self._known))
            earlier, self._failures = self._failures, []
            for failure in earlier:
                self._add_failure(failure.job, failure.results)

    def _add_failure(self, job: ThoroughJob, results: Results) -> None:
        symptom = min(
            list_failure_signatures(results), key=lambda one: (one in self._known, one in self._background)
        )
        if symptom in self._known:
            self.tally.known.add(symptom)
        elif symptom not in self._background:
            self._failures.append(Failure(job, results, symptom))

    def _find_confirmed_failure(self) -> Failure | None:
        if not (self._are_images_sound and self._failures and self._failures[0].ended == REPEATS):
            return None
        if not self._failures[0].is_genuine:
            return None
        failure = self._failures.pop(0)
        if failure.failures >= _count_needed_repeats(failure.results):
            return failure
        for one in (failure, *(other for other in self._failures if other.symptom == failure.symptom)):
            self.tally.outcomes[one.results.outcome] -= 1
            why = f"“{failure.symptom}” may be due to load: it repeated in {failure.failures} of {REPEATS}"
            self.tally.undecided.insert(0, why)
        self._failures = [one for one in self._failures if one.symptom != failure.symptom]
        return None


def _count_needed_repeats(results: Results) -> int:
    if has_missed_time_bound([one for one in results.verdicts if one.valid == "invalid"], results.problems):
        return REPEATS
    has_trace = any(one.error and one.error.frame for one in results.problems)
    return int(results.outcome == "crashed" and not has_trace)
