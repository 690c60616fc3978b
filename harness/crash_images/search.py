"""Spends a budget on the images of one recording. `triage` decides which of the failed ones count.

Rules
-----
1. Only the thorough check finds a failure. The quick check tells it which images to try first.
2. A sign that most images have is normal for a lone node. Any other gets a few thorough checks, and more for
   an exit. Every third thorough check goes to the `Agenda`, because a loss may give no sign. While that has
   urgent places, it gets every second one, and signs that other searches have checked wait.
3. The other checks pause while failures are examined, because they saturate the machine. They go on while
   those checks only wait for a time bound. A search for several failures examines them together after its
   budget, so that it waits for their bounds only once. A live crash takes long, and begins at once.
4. No check begins after the budget, except for a sign of an exit that has had none, and for the triage.
   A hunt may prolong the search for its urgent places, and for all once no other recording would fit.
   A hunt's cut-off ends all checks, unless a failure awaits its live crash. While a thrifty search waits for
   its last thorough checks, which can take minutes, its quick checks go on with the untried places.
5. Quick checks get half of the pool's fixed slots. In a thrifty search, they get one once each place has had
   a quick check, in this run or an earlier one. Such a search leaves enough of its hunt's budget to confirm a
   failure. The places of second crashes get their quick checks after the recording's own places, and before
   any repetition.
6. Some of the power cuts in turn also undo what only ext4 and XFS would keep, until one of them fails. Unless
   that failure would be red, it waits for the end of the budget.
"""

from __future__ import annotations

import math
import shutil
import tempfile
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import ExitStack, closing, nullcontext
from itertools import chain
from pathlib import Path
from random import Random

from splitbrain.harness.crash_images import quick
from splitbrain.harness.crash_images.agenda import Agenda, EditChecks
from splitbrain.harness.crash_images.jobs import (
    QUICK_POINTS_MAX,
    ImageJob,
    QuickJob,
    RealRestartJob,
    ThoroughJob,
    save_recording,
)
from splitbrain.harness.crash_images.points import Point, Points
from splitbrain.harness.crash_images.recording import NoImages, Recording
from splitbrain.harness.crash_images.second_crashes import SecondCrashes
from splitbrain.harness.crash_images.signs import Signs
from splitbrain.harness.crash_images.triage import Check, Observation, Tally, Triage
from splitbrain.harness.records.failure_kinds import CRASH, join_key
from splitbrain.harness.store.signatures import choose_title
from splitbrain.harness.workers import cutoff
from splitbrain.harness.workers.expectation import ORDINARY_SECONDS, expect
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import JobGroup, JobResult, WorkerPool

_FINDING = "posix:"
"""With a symptom, this is the label under which the store counts a portability finding."""
_POSIX_SHARE = 0.3
_LOGGED_MAX = 3
_WAITING_MAX = 12
"""How many failed images may wait for the end of the budget. Each keeps its files."""
_FAST_CONTROL_SECONDS = 20.0
"""If the whole control took less under the search's load, that load does not explain a missed recovery."""
_TRIAGE_SECONDS = 10.0
"""What a thrifty search leaves of its hunt's budget for the last failures, besides the overtime."""
_CONFIRMATION_CHECKS = 3
"""It leaves more if so many checks in a row need it: the failing one, an earlier image, and the repeats."""
_PROGRESS_SECONDS = 10.0
_RECORDING_OVERHEAD_SECONDS = 60.0
"""What a hunt needs for another recording, besides its main phase and its checks."""
_SHARED_SIGN_CHECKS = 2


class ImageSearch:
    """The search of one recording. Creating it raises NoImages if the recording has no point."""

    def __init__(
        self,
        recording: Recording,
        scratch: Path,
        earlier: Tally,
        read_known: Callable[[], Iterable[str]] = tuple,
        failures_max: int = 1,
        edit_checks: EditChecks | None = None,
    ) -> None:
        """`earlier` has the checks of earlier runs, and `read_known` returns the latest `Triage.known`."""
        self.points = Points(recording, Random(f"{recording.record.seed}/images"))
        if not self.points.counts:
            if recording.gaps[1:]:
                raise NoImages("the files beside `data` kept changing; keep the system's data in it")
            if recording.has_mapped_writes:
                raise NoImages(
                    f"the nodes wrote only through mmap ({', '.join(recording.mapped_files)}), and flushed "
                    "nothing; a power cut loses such writes unless the program calls msync"
                )
            if recording.third_party:
                raise NoImages(
                    "only third-party services changed files in their directories `data`; to crash one of "
                    f"them too, name it, as in --nemesis=crash-images:{recording.third_party[0]}"
                )
            raise NoImages("no node changed a file in its directory `data`; keep the system's data there")
        self.tally, self._signs = Tally(), Signs()
        self.triage = Triage(recording, self._signs, self.tally, failures_max)
        self.triage.known.update(read_known())
        self._file, self._scratch, self._read_known = save_recording(recording, scratch), scratch, read_known
        self._waiting_max = 1 if failures_max == 1 else _WAITING_MAX
        self._earlier: Mapping[str, int] = earlier.thorough
        self._quick = self.points.list_in_turns(earlier.quick)
        checks = earlier.thorough.copy()
        self.agenda = Agenda(self.points, checks, edit_checks or (lambda: nullcontext(checks)))
        self.checked_places: set[str] = set()
        """The places at which a thorough check has judged the data."""
        self.read_known_losses: Callable[[], Mapping[str, int]] = dict
        """Returns the latest `Triage.known_losses`."""
        self._useful_checks = 0
        """The checks that could show a new failure, minus those without a verdict or with a known one."""
        self._may_prolong: Callable[[], bool] | None = None
        self._is_prolonged = False
        self._main_seconds = (recording.end_ns - recording.zero_ns) / 1e9
        self._last_stretch = math.inf
        """The time from which the hunt cannot begin another recording."""
        self._second = SecondCrashes(recording, earlier, is_hunt=failures_max > 1)
        self._has_tried_posix = False
        self.waited_seconds = 0.0
        """See `ImageStatistics.waited_seconds`."""
        self._started: set[Point] = set()
        self._checks: dict[Path, Check] = {}
        """The running checks of the cluster, by their jobs' directories."""
        self._kept_directories: set[Path] = set()
        self._untried = {place for place in self.points.counts if not earlier.quick[place]}
        self._deadline = self._quick_deadline = self._control_seconds = math.inf
        self._slots_min, self._is_thrifty, self._is_triage_waiting = 0, False, False

    def run(
        self,
        pool: LocalPool,
        seconds: float,
        print_line: Callable[[str], None],
        *,
        is_thrifty: bool = False,
        may_prolong: Callable[[], bool] | None = None,
    ) -> None:
        """Fill `triage.confirmed`, and close the pool. Raises NoImages.

        `may_prolong` returns whether the hunt can spare more than `seconds` for this recording.
        """
        triage = self.triage
        began = printed = time.monotonic()
        self._deadline, self._slots_min, self._is_thrifty = printed + seconds, pool.least, is_thrifty
        self._quick_deadline = triage.deadline - _TRIAGE_SECONDS if is_thrifty else self._deadline
        self._last_stretch = triage.deadline - self._main_seconds - seconds - _RECORDING_OVERHEAD_SECONDS
        self._may_prolong = may_prolong
        self._ask_hunt()
        if is_thrifty:
            triage.known_findings = {
                label.removeprefix(_FINDING) for label in self._earlier if label.startswith(_FINDING)
            }
        with ExitStack() as stack:
            stack.callback(self._give_back_running_checks)
            group = stack.enter_context(closing(JobGroup[ImageJob](pool)))
            while not triage.is_full():
                if cutoff.has_passed() and not self._may_finish_live_crashes():
                    abandoned = sum(check.role == "first" for check in self._checks.values())
                    self.tally.undecided += ["the hunt's budget ran out"] * max(1, abandoned)
                    self.waited_seconds = self._measure_wait(group.running.values())
                    return
                # A control that still runs takes at least as long as it has taken so far.
                triage.check_seconds = min(self._control_seconds, time.monotonic() - began)
                if is_thrifty:
                    self._deadline = min(self._deadline, self._compute_last_start())
                self._is_triage_waiting = self._are_only_bounds_awaited(group.running.values())
                if self._is_paused() or time.monotonic() >= self._deadline or triage.awaits_live_crash():
                    triage.examine_waiting()
                self._stop_spare_quick_jobs([one.job for one in group.running.values()])
                self._start_jobs(group, pool)
                if not group.running:
                    if not triage.list_unconfirmed():
                        return
                    if triage.waiting:
                        triage.examine_waiting()
                    else:
                        triage.examine_failed_control()
                # The jobs have their own watchdogs, and no cut-off may cost their failures.
                expect(ORDINARY_SECONDS, "in the crash images", is_cleaning_up=True)
                for ended in group.wait(0.5):
                    self._learn(ended)
                for one in group.running.values():
                    self._learn_quick_updates(one)
                self._remove_unneeded_directories(one.job for one in group.running.values())
                if time.monotonic() - printed > _PROGRESS_SECONDS:
                    printed = time.monotonic()
                    self._ask_hunt()
                    print_line(self._describe_progress())

    def _ask_hunt(self) -> None:
        self.triage.known.update(self._read_known())
        self.triage.known_losses = self.read_known_losses()
        self._is_prolonged = self._may_prolong is not None and self._may_prolong()

    def _give_back_running_checks(self) -> None:
        for check in self._checks.values():
            if check.role == "first":
                self.agenda.give_back(check.point.place)

    def _may_finish_live_crashes(self) -> bool:
        """Return whether the search outlasts the cut-off, as a trial does that sees missing work."""
        if not self.triage.awaits_live_crash():
            return False
        if cutoff.may_request_wait():
            cutoff.request_wait("A crash image has failed, and a kill during a run has yet to confirm that.")
        return cutoff.is_waiting()

    def _measure_wait(self, running: Collection[JobResult[ImageJob]]) -> float:
        """Return by how much the oldest check of a new image has outlasted the control."""
        new = {
            directory
            for directory, check in self._checks.items()
            if check.failure is None and not check.point.is_posix
        }
        began = min((result.began for result in running if result.job.directory in new), default=math.inf)
        usual = self._control_seconds if math.isfinite(self._control_seconds) else _FAST_CONTROL_SECONDS
        return max(0.0, time.monotonic() - began - usual)

    def _describe_progress(self) -> str:
        counts = f"{self.tally.quick.total():,} single nodes, {self.tally.outcomes.total():,} full runs"
        return counts + "".join(
            f"; repeating: {choose_title(one.symptom, '')}" for one in self.triage.examined
        )

    def list_unchecked_signs(self) -> list[str]:
        """Return the unusual signs whose images had no thorough check."""
        return [sign for sign in self._list_due_signs() if not self.tally.thorough[sign]]

    def list_suspicious_places(self) -> set[str]:
        """Return the places of unchecked signs and waiting failures. They keep their turn in the next run."""
        return {one.point.place for one in (*self.triage.waiting, *self.triage.examined)} | {
            self._signs.suspects[sign][0].place for sign in self.list_unchecked_signs()
        }

    # --- What to check next

    def _start_jobs(self, group: JobGroup[ImageJob], pool: WorkerPool) -> None:
        for _ in range(pool.get_concurrency_limit() - len(group.running)):
            if (job := self._choose_job([one.job for one in group.running.values()])) is None:
                return
            group.start(job, job.directory.with_suffix(".txt"))

    def _is_paused(self) -> bool:
        waiting = sum(map(self.triage.would_be_red, self.triage.waiting))
        return (bool(self.triage.examined) and not self._is_triage_waiting) or waiting >= self._waiting_max

    def _are_only_bounds_awaited(self, running: Collection[JobResult[ImageJob]]) -> bool:
        """Return whether the triage's checks have far outlasted the control, and no load excuses them."""
        examining = {directory for directory, check in self._checks.items() if check.failure is not None}
        starts = [progress.began for progress in running if progress.job.directory in examining]
        is_fast = self._control_seconds <= _FAST_CONTROL_SECONDS
        return is_fast and max(starts, default=math.inf) < time.monotonic() - 2 * self._control_seconds

    def _may_use_wait(self) -> bool:
        has_time = time.monotonic() < self._quick_deadline
        return has_time and bool(self._untried) and bool(self._checks)

    def _count_quick_slots(self) -> int:
        is_over = time.monotonic() >= self._deadline and self._signs.by_point
        if self._is_paused() or (is_over and not self._may_use_wait()):
            return 0
        return 1 if self._is_thrifty and not self._untried else self._slots_min // 2

    def _is_second_batch_due(self) -> bool:
        return bool(self._second.quick_batches) and not self._untried

    def _stop_spare_quick_jobs(self, running: Collection[ImageJob]) -> None:
        jobs, slots = [one for one in running if isinstance(one, QuickJob)], self._count_quick_slots()
        if self._is_second_batch_due() and all(job.recording_file == self._file for job in jobs):
            slots = max(0, slots - 1)
        for job in jobs[slots:]:
            job.stop()

    def _choose_job(self, running: Collection[ImageJob]) -> ImageJob | None:
        if check := self.triage.choose_check(self._checks.values()):
            return self._make_job(check)
        if self._is_paused():
            return None
        signs = self._list_due_signs()
        if signs and signs[0].startswith(quick.EXIT) and not self.tally.thorough[signs[0]]:
            return self._check_suspect(signs[0])
        is_over = time.monotonic() >= self._deadline and self._started
        if not is_over or self._may_use_wait():
            free = self._count_quick_slots() - sum(isinstance(one, QuickJob) for one in running)
            if self._is_second_batch_due() and free > 0:
                return self._make_quick_job(self._second.quick_batches.popleft())
            if self._quick and free > 0:
                return self._make_quick_job(self._take_quick_points(free))
        if is_over and not self._may_go_on():
            return None
        return self._choose_new_image(signs, only_urgent=bool(is_over) and not self._is_last_recording())

    def _may_go_on(self) -> bool:
        """Return whether another image is worth a check after the search's own budget.

        A confirmed failure ends the search, because it is reported only then.
        """
        has_time = time.monotonic() < self._compute_last_start()
        is_useful = not self.triage.confirmed and self._useful_checks >= 0
        has_work = self._is_last_recording() or self.agenda.has_urgent_place()
        return self._is_prolonged and has_time and is_useful and has_work

    def _compute_last_start(self) -> float:
        """Return the latest time for a new image's check that leaves enough to confirm its failure."""
        return self.triage.deadline - max(_TRIAGE_SECONDS, _CONFIRMATION_CHECKS * self.triage.check_seconds)

    def _is_last_recording(self) -> bool:
        return time.monotonic() >= self._last_stretch

    def _choose_new_image(self, signs: list[str], *, only_urgent: bool) -> ImageJob | None:
        started, is_urgent = len(self._started), self.agenda.has_urgent_place()
        if second := self._second.take_point(started // 3 if self.agenda.has_untried_data() else started):
            return self._check_again(second)
        if is_urgent:
            signs = [sign for sign in signs if self.agenda.checks[sign] < _SHARED_SIGN_CHECKS]
        if signs and started % (2 if is_urgent else 3):
            return self._check_suspect(signs[0])
        if point := self.agenda.take_point(self._started, only_urgent=only_urgent):
            return self._make_job(Check("first", self._choose_file_system(point)))
        second = None if only_urgent else self._second.take_point(math.inf)
        return self._check_again(second) if second else None

    def _check_again(self, point: Point) -> ImageJob:
        self.agenda.count_check([point.place])
        return self._make_job(Check("first", point))

    def _choose_file_system(self, point: Point) -> Point:
        triage = self.triage
        has_finding = triage.portability_findings or not all(map(triage.would_be_red, triage.waiting))
        if has_finding or point.forced_keep or not point.is_power_cut:
            return point
        is_first, self._has_tried_posix = not self._has_tried_posix, True
        return point._replace(is_posix=is_first or Random(f"{point.time_ns}/posix").random() < _POSIX_SHARE)

    def _list_due_signs(self) -> list[str]:
        ranks = {}
        for sign, points in self._signs.suspects.items():
            kind, checks = sign.partition(":")[0], self.tally.thorough[sign]
            is_due = self._signs.is_unusual(sign) or (kind == quick.EXIT and not checks)
            if is_due and not self._started.issuperset(points):
                order = quick.SIGNS.index(kind)
                ranks[sign] = bool(order), checks, self._earlier.get(sign, 0), order, self._signs.counts[sign]
        return sorted(ranks, key=ranks.__getitem__)

    def _check_suspect(self, sign: str) -> ImageJob:
        suspects = self._signs.suspects
        waiting = (one for one in suspects[sign] if one not in self._started)
        point = min(waiting, key=lambda one: (one.is_power_cut, self.agenda.checks[one.place]))
        self.tally.thorough.update(names := [name for name, points in suspects.items() if point in points])
        self.agenda.count_check([point.place, *names])
        self._started.add(point)
        return self._make_job(Check("first", point))

    def _make_job(self, check: Check) -> ImageJob:
        self._checks[directory := self._make_directory()] = check
        file = check.point.recording_file or self._file
        if check.role == "real restart":
            aim = check.point if self.triage.needs_aimed_crash(check.point) else None
            return RealRestartJob(recording_file=file, directory=directory, point=aim)
        signs = filter(self._signs.is_unusual, self._signs.by_point.get(check.point, ()))
        if check.role == "first" and check.point.recording_file is None:
            self._started.add(check.point._replace(is_posix=False))
        # A hunt's other trials do not pause. Their load would excuse every hang, after minutes of waiting.
        is_slow = self._control_seconds > _FAST_CONTROL_SECONDS
        return ThoroughJob(
            recording_file=file,
            directory=directory,
            point=check.point,
            records_recovery=check.role == "first"
            and self._second.take_turn(check.point, signs, self.agenda.has_urgent_place()),
            is_patient=check.role in ("control", "earlier") or (check.role == "repeat" and is_slow),
        )

    def _take_quick_points(self, free_slots: int) -> list[Point]:
        """Deal out the next points, so that the jobs of all free slots begin with the most urgent ones."""
        share = slice(0, free_slots * QUICK_POINTS_MAX, free_slots)
        points = self._quick[share]
        del self._quick[share]
        return points

    def _make_quick_job(self, points: list[Point]) -> QuickJob:
        return QuickJob(
            recording_file=points[0].recording_file or self._file,
            directory=self._make_directory(),
            points=points,
            deadline=self._quick_deadline,
        )

    def _make_directory(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self._scratch))

    # --- What a check has shown

    def _learn(self, ended: JobResult[ImageJob]) -> None:
        job, updates = ended.job, ended.updates
        error = updates.pop() if updates and isinstance(updates[-1], str) else ended.death
        if isinstance(job, QuickJob):
            self._learn_quick_updates(ended)
            left = [point for point in job.points if point not in self._signs.by_point]
            if error:
                self.tally.undecided.append(f"a node could not be started alone: {error}")
                if len(left) == len(job.points) and job.recording_file == self._file:
                    self._quick.clear()
            elif job.recording_file == self._file:
                self._quick[:0] = left
            elif left:
                self._second.quick_batches.appendleft(left)
        elif isinstance(job, RealRestartJob):
            live = Observation(job.directory, *updates[:1])
            live = live._replace(error=str(error), has_missed=any(updates[1:]))
            self.triage.learn(self._checks.pop(job.directory), live)
        else:
            check, seen = self._checks.pop(job.directory), Observation(job.directory, *updates[:2])
            seen = seen._replace(
                losses=updates[2] if updates[2:] else (), seconds=time.monotonic() - ended.began
            )
            if updates[3:] and updates[3]:
                self._second.add(updates[3])
            if check.role == "control":
                self._control_seconds = seen.seconds
            if not any(loss.is_posix_only for _, loss in seen.losses):
                self._keep_logged_errors(check.point, seen)
            if check.role == "first" and seen.has_judged_data():
                self.checked_places.add(check.point.place)
                self._useful_checks += -1 if self.triage.known.intersection(seen.symptoms) else 1
            elif check.role == "first":
                self._useful_checks -= 1
                self.agenda.give_back(check.point.place)
            self.triage.learn(check, seen._replace(error=str(error)))
        for finding in self.triage.portability_findings[:1]:
            if not self.tally.thorough[label := _FINDING + finding.symptom]:
                self.tally.thorough[label] = 1
                self.agenda.count_check([label])
        self._kept_directories.add(job.directory)

    def _remove_unneeded_directories(self, running: Iterable[ImageJob]) -> None:
        """Keep those of failures, and the recorded recoveries from which an image may still be built."""
        triage = self.triage
        failures = [*triage.list_unconfirmed(), *triage.confirmed, *triage.open, *triage.portability_findings]
        failures += triage.doubted
        needed = {failure.directory for failure in failures} | {job.recording_file.parent for job in running}
        points = [*self._second.waiting, *(batch[0] for batch in self._second.quick_batches)]
        points += {*chain.from_iterable(self._signs.suspects.values())} - self._started
        points += (failure.point for failure in failures)
        needed |= {point.recording_file.parent for point in points if point.recording_file}
        for directory in self._kept_directories - needed:
            shutil.rmtree(directory, ignore_errors=True)
        self._kept_directories &= needed

    def _learn_quick_updates(self, progress: JobResult[ImageJob]) -> None:
        while progress.updates and isinstance(progress.updates[0], tuple):
            self._learn_signs(*progress.updates.pop(0))

    def _learn_signs(self, point: Point, signs: set[str]) -> None:
        self._untried.discard(point.place)
        self.tally.quick[point.place] += 1
        exits = {join_key(CRASH, one.partition(":")[2]) for one in signs if one.startswith(quick.EXIT)}
        if known_exits := exits & self.triage.known:
            self.tally.known |= known_exits
            self._started.add(point)
        self._signs.add(point, frozenset(signs), signs if known_exits else self.triage.known)

    def _keep_logged_errors(self, point: Point, seen: Observation) -> None:
        for one in seen.results.log_findings if seen.results and len(self.tally.logged) < _LOGGED_MAX else ():
            log = (seen.directory / "run" / "nodes" / one.node / "log").read_bytes()
            self.tally.logged.setdefault(one.name, (one, point.place or "no change", log))
