"""Checks the crash images of a run that has ended, and puts the result into the run's directory.

A failed image takes the place of the recorded run, whose history it shares up to the crash. So reports,
nights and hunts see an ordinary failed run. In a hunt, each further failure becomes a run beside it.
A portability finding is a run in the subdirectory `portability`.
"""

from __future__ import annotations

import shlex
import shutil
import time
import zlib
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from splitbrain.harness import store
from splitbrain.harness.crash_images import image
from splitbrain.harness.crash_images.preloading import prepare_workers
from splitbrain.harness.crash_images.recording import NoImages, RunRecorder
from splitbrain.harness.crash_images.search import ImageSearch
from splitbrain.harness.crash_images.second_crashes import AGAIN
from splitbrain.harness.crash_images.triage import Failure, Tally
from splitbrain.harness.crash_images.turns import PlaceMemory
from splitbrain.harness.execution.supervisors import ImageOrigin, TerminalSupervisor
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES, DEFAULT_SECONDS
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.portable import read_runnable_record
from splitbrain.harness.reading.judge.images import note_portability_finding
from splitbrain.harness.reading.judge.judgement import amend_results
from splitbrain.harness.reading.report.image_coverage import describe_image_coverage
from splitbrain.harness.reading.results import write_results_and_report
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.records.run import UNCONFIRMED
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.run.disk_limits import UNSEEN_SYNCS
from splitbrain.harness.runner import CheckedRun
from splitbrain.harness.store import (
    ProblemRecord,
    Results,
    StoreError,
    repeats,
    run_directory,
    setup_record,
)
from splitbrain.harness.store.run_directory import CRASH_IMAGE, LOCK, UNCONFIRMED_IMAGE
from splitbrain.harness.store.setup_record import SetupRecord
from splitbrain.harness.store.signatures import list_keys, split_by_symptom
from splitbrain.harness.store.trial_records import ImageStatistics
from splitbrain.harness.store.unfinished import IMAGE_SCRATCH, build_unfinished_problem, remove_scratch_files
from splitbrain.harness.support.kernels import dispatch
from splitbrain.harness.support.terminal import make_printable, pluralize
from splitbrain.harness.verdict import Verdict
from splitbrain.harness.workers import capacity
from splitbrain.harness.workers.expectation import is_worker
from splitbrain.harness.workers.interrupts import defer_ctrl_c
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.worlds.disk import journal

_JOBS_MIN = 2
_JOBS_PER_CORE = 4
"""A check mostly waits, for an election or for a node to stay idle."""
_WAITING_FACTOR = 2
"""How many times as many checks may run if they leave the processors idle."""
_TRIAL_CORES = 1.2
"""What the checks of a hunt's trial may use, however busy the other trials keep the machine."""
_MEMORY_BYTES_PER_CORE = 600 << 20
_JOBS_PER_PROCESS = 200
_FAILURES_MAX = 6
"""The most failures of one trial of a hunt."""


def create_image_pool(*, has_fixed_jobs: bool = False) -> LocalPool:
    """Return the pool for one run's images.

    In a worker of a night or a hunt, it is small, and grows while its checks wait or the machine has room. If
    that pool `has_fixed_jobs`, the run keeps to its one job, which has room for a cluster and a lone node.
    """
    most = _JOBS_MIN if has_fixed_jobs else max(_JOBS_MIN, capacity.count_parallel_runs(_JOBS_PER_CORE))
    least = min(most // 2, _JOBS_PER_CORE) if is_worker() else 3 * most // 4
    cores = capacity.count_usable_cores()
    return LocalPool(
        max(_JOBS_MIN, least),
        most=most if has_fixed_jobs else _WAITING_FACTOR * most,
        cores=min(_TRIAL_CORES, 0.6 * cores),
        memory_bytes=_MEMORY_BYTES_PER_CORE * cores * (1 if is_worker() else 2),
        jobs_per_process=_JOBS_PER_PROCESS,
        preload=partial(prepare_workers, loads_kernels=dispatch.prefers_cached_kernels()),
        imports_main=not is_worker(),
    )


def check_images(
    recorder: RunRecorder, checked: CheckedRun, directory: Path, supervisor: TerminalSupervisor
) -> CheckedRun:
    """Return the run with the result of its images, or else the run of an image that has failed."""

    def say(line: str) -> None:
        print(make_printable(f"crash images: {line}"), file=supervisor.terminal, flush=True)

    results, wish = checked.results, checked.run.record.plan.images
    assert wish is not None
    read_known, on_further = supervisor.read_known_failures, supervisor.on_further_failure
    statistics = ImageStatistics()
    try:
        if supervisor.list_standings:
            results.standings = supervisor.list_standings(checked.run.record, checked.history, results, None)
        if not _deserves_images(results, frozenset(read_known())):
            if results.outcome in store.KEPT and any(one.kind == "interrupted" for one in results.problems):
                doubt = build_unfinished_problem(has_images=True)
                return replace(checked, results=amend_results(results, problems=[doubt]))
            results.untested.append("Crash images, because the recorded run itself did not pass.")
            return checked
        with TemporaryDirectory(prefix=IMAGE_SCRATCH, dir=directory, ignore_cleanup_errors=True) as scratch:
            recording = recorder.build_recording(checked, directory)
            table = PlaceMemory(directory.parents[1], recording.record, say, supervisor.shared_counts)
            failures_max = _FAILURES_MAX if on_further else 1
            search = ImageSearch(
                recording, Path(scratch), table.earlier, read_known, failures_max, table.edit_checks
            )
            search.read_known_losses = supervisor.read_known_losses
            if recording.doubt:
                search.tally.doubts[""] = recording.doubt
            search.triage.list_standings = partial(_list_standings, checked, supervisor)
            search.triage.deadline = supervisor.deadline
            counts, seconds = search.points.counts, wish.duration or DEFAULT_SECONDS
            say(f"{counts.total():,} points at {len(counts):,} locations; checking them for {seconds:g} s")
            pool = create_image_pool(has_fixed_jobs=supervisor.has_fixed_jobs)
            # Only a hunt's own trials may end early, with its budget.
            is_thrifty = supervisor.is_one_of_many and wish.is_optional
            failures, unconfirmed = search.triage.confirmed, list[Failure]()
            began = time.monotonic()
            try:
                search.run(
                    pool, seconds, say, is_thrifty=is_thrifty, may_prolong=supervisor.may_prolong_images
                )
                unconfirmed = search.triage.select_new(
                    [*search.triage.doubted, *search.triage.list_overdue()]
                )
            except (NoImages, OSError, KeyboardInterrupt) as error:
                if not failures:
                    suspects = [*search.triage.list_unconfirmed(), *search.triage.doubted]
                    unconfirmed = search.triage.select_new(suspects)
                    if isinstance(error, KeyboardInterrupt) or not unconfirmed:
                        _keep_unconfirmed_image(next(iter(suspects), None), results, directory)
                        raise
                    for failure in unconfirmed:
                        failure.doubt = failure.doubt or str(error)
                elif isinstance(error, KeyboardInterrupt):
                    failures[0].results = _add_interrupt(failures[0].results)
                else:
                    failures[0].results.untested.append(f"Further crash images: {error}.")
            finally:
                results.verdicts += search.tally.findings.values()
            statistics = _count_checks(search, table.earlier, unconfirmed)
            statistics.seconds = round(time.monotonic() - began, 1)
            _add_coverage(statistics, search, table.earlier, len(recording.record.nodes))
            if not (failures or unconfirmed) and results.outcome in store.KEPT:
                failures += search.triage.open[:failures_max]
            with defer_ctrl_c():
                if failures:
                    checked = _store_failures(checked, failures, directory, on_further)
                else:
                    _add_logged_errors(results, search.tally, directory)
                for finding in search.triage.portability_findings[:1]:
                    checked = replace(checked, results=_store_finding(checked.results, finding, directory))
                if unconfirmed:
                    checked = replace(
                        checked, results=_add_unconfirmed(checked.results, unconfirmed, directory)
                    )
                checked.results.untested += recording.notes
                table.add(search)
                checked = replace(checked, results=_add_summary(checked.results, search, statistics))
    except (NoImages, OSError, journal.BrokenJournal) as error:
        results = _add_obstacle(checked.results, error, statistics, is_optional=wish.is_optional)
        return replace(checked, results=results)
    except KeyboardInterrupt:
        return replace(checked, results=_add_interrupt(checked.results))
    finally:
        remove_scratch_files(directory)
        if supervisor.shared_counts:
            supervisor.shared_counts.close()
    return checked


def _list_standings(recorded: CheckedRun, supervisor: TerminalSupervisor, failure: Failure) -> list[Standing]:
    if supervisor.list_standings is None:
        return []
    history = History.read(failure.directory / "run" / "history.jsonl", keep=False)
    origin = ImageOrigin(recorded.results, failure.point.crash)
    return supervisor.list_standings(recorded.run.record, history, failure.results, origin)


def _add_obstacle(
    results: Results, error: Exception, statistics: ImageStatistics, *, is_optional: bool
) -> Results:
    message = f"The crash images have no verdict: {error}."
    results.untested.append(message)
    verdict = _make_verdict(message, msgspec.structs.replace(statistics, obstacle=str(error)))
    if is_optional or results.outcome in store.FAILED:
        return amend_results(results, [verdict])
    problem = ProblemRecord(kind="harness", message=message, code="no-crash-images")
    return amend_results(results, [msgspec.structs.replace(verdict, valid="unknown")], [problem])


def _add_interrupt(results: Results) -> Results:
    message = "stopped during the crash images"
    problems = [ProblemRecord(kind="interrupted", message=message, code="stopped")]
    if results.outcome in store.KEPT:
        problems.append(build_unfinished_problem(has_images=True))
    return amend_results(results, (), problems, "Further crash images, because their checks were stopped.")


def _deserves_images(results: Results, known: frozenset[str]) -> bool:
    """Return whether the run has nothing new to report. A frequent bug must not cost a hunt its images."""
    open_keys = (standing.key for standing in results.standings if standing.status == "open")
    is_known = known.union(open_keys).issuperset(list_keys(results))
    if results.outcome in store.FAILED and not (results.outcome == "invalid" and is_known):
        return False
    return all(problem.code == "never-succeeded" for problem in results.problems)


def _make_verdict(summary: str, statistics: ImageStatistics) -> Verdict:
    details = msgspec.to_builtins(statistics)
    return Verdict(checker=CRASH_IMAGES.name, valid="valid", outcome="test", summary=summary, details=details)


def _count_repeats(failure: Failure) -> ImageStatistics:
    return ImageStatistics(
        symptom=failure.symptom,
        sign=failure.sign,
        place=failure.point.place,
        reruns=failure.runs,
        repeats=failure.failures,
    )


def _count_checks(search: ImageSearch, earlier: Tally, unconfirmed: list[Failure]) -> ImageStatistics:
    tally, counts, confirmed = search.tally, search.points.counts, search.triage.confirmed
    new = sum(not earlier.quick[one] for one in counts) + sum(not earlier.thorough[one] for one in counts)
    return msgspec.structs.replace(
        _count_repeats(confirmed[0]) if confirmed else ImageStatistics(),
        quick=tally.quick.total(),
        thorough=tally.outcomes.total(),
        places=len(counts),
        waited_seconds=search.waited_seconds,
        novelty=new / 2 / len(counts),
        doubt=_describe_unconfirmed(unconfirmed),
        doubted=sorted({failure.symptom for failure in unconfirmed}),
    )


def _add_coverage(statistics: ImageStatistics, search: ImageSearch, earlier: Tally, nodes: int) -> None:
    checked = search.checked_places
    statistics.checked_places = len(checked)
    for label in sorted(place.label for place in search.points.places.values() if place.is_risky):
        others = statistics.risky_earlier if earlier.thorough[label] else statistics.risky_untried
        checksum = zlib.crc32(f"{nodes} {label}".encode())
        (statistics.risky_checked if label in checked else others).append(checksum)


def _add_summary(results: Results, search: ImageSearch, statistics: ImageStatistics) -> Results:
    """Say what was checked and what was not. Raises NoImages if that is too little for a pass."""
    tally, counts = search.tally, search.points.counts
    has_failure = bool(search.triage.confirmed or statistics.doubted)
    if not has_failure and tally.doubts:
        raise NoImages(next(iter(tally.doubts.values())))
    if not has_failure and len(tally.undecided) > tally.outcomes.total():
        raise NoImages(f"most checks had none, the first because {tally.undecided[0]}")
    checks = tally.quick + tally.thorough
    tried = counts.keys() & checks
    summary = (
        f"Of {counts.total():,} crash images, a node was started alone on {tally.quick.total():,} and the "
        f"cluster on {tally.outcomes.total():,}, at {len(tried):,} of {len(counts):,} locations."
    )
    if again := sum(count for place, count in checks.items() if place.startswith(AGAIN)):
        summary += f" In {again:,} of those starts, a recovery had been crashed again."
    results = amend_results(results, [_make_verdict(summary, statistics)])
    results.tested.append(summary)
    if results.outcome in store.FAILED:
        return results
    if coverage := describe_image_coverage([statistics]):
        results.tested.append(coverage)
    if not any(place.startswith(AGAIN) for place in tally.thorough):
        results.untested.append("A second crash, during or after the recovery from an image.")
    if unread := len(counts.keys() - search.checked_places):
        results.untested.append(
            f"Silent losses at {unread:,} of {len(counts):,} locations, where no cluster's data was read; "
            "a longer crash-images[duration=...] or another run in this store goes on with them."
        )
    if tally.allowed:
        count = tally.outcomes["allowed"]
        results.tested.append(
            f"{count} of the images had an anomaly that the promise allows: {tally.allowed}."
        )
    for sentence, count in tally.untested.items():
        results.untested.append(f"In {count} of {tally.outcomes.total()} crash images: {sentence}")
    if tally.undecided:
        results.untested.append(f"{len(tally.undecided)} crash images have no verdict: {tally.undecided[0]}.")
    if signs := search.list_unchecked_signs():
        results.untested.append(
            f"The cluster on images with {pluralize(len(signs), 'unusual sign')}, such as “{signs[0]}”; "
            "crash-images[duration=5min] gives them more time."
        )
    if titles := "; ".join(map(format_title, sorted(tally.known))):
        results.untested.append(f"Crash images with a known failure, which may hide others: {titles}.")
    return results


def _add_logged_errors(results: Results, tally: Tally, directory: Path) -> None:
    """Add the errors that nodes survived on an image, and append those logs to the run's."""
    for name in tally.logged.keys() - {one.name for one in results.log_findings}:
        error, place, text = tally.logged[name]
        log = directory / "nodes" / error.node / "log"
        before = (
            log.read_bytes() + f"\nsplitbrain: a start on the crash image at “{place}” follows\n".encode()
        )
        log.write_bytes(before + text)
        results.log_findings.append(msgspec.structs.replace(error, line=error.line + before.count(b"\n")))


def _pack_image(failure: Failure, directory: Path, file: Path) -> None:
    built = failure.directory / "image"
    # The stored record has the system's version, and no settings that are named like secrets.
    recorded = msgspec.structs.replace(read_runnable_record(directory), command=[])
    header = msgspec.structs.replace(image.read_header(built), record=recorded, symptom=failure.symptom)
    image.write_header(built, header)
    image.pack(built, file)


def _keep_unconfirmed_image(failure: Failure | None, results: Results, directory: Path) -> None:
    if failure is not None:
        _pack_image(failure, directory, file := directory / UNCONFIRMED_IMAGE)
        command = shlex.join(["splitbrain", "replay", "--trust", str(file)])
        results.untested.append(f"Whether an image's failure is a bug ({failure.symptom}): {command}")


def _add_unconfirmed(results: Results, failures: list[Failure], directory: Path) -> Results:
    """Keep the first of the failed images that are in doubt, and name them all."""
    _keep_unconfirmed_image(failures[0], results, directory)
    doubt = ProblemRecord(kind="doubt", message=_describe_unconfirmed(failures), code=UNCONFIRMED)
    return amend_results(results, problems=[doubt], note=doubt.message)


def _describe_unconfirmed(failures: list[Failure]) -> str:
    """Return a sentence for the first failure with each key."""
    sentences: dict[str, str] = {}
    for failure in failures:
        place = f"“{failure.point.place}”" if failure.point.place else "the run's last instant"
        why = failure.doubt or "there was no time to confirm it"
        title = format_title(failure.symptom)
        sentences.setdefault(
            failure.symptom, f"The crash image at {place} is not confirmed ({title}): {why}."
        )
    return " ".join(sentences.values())


def _copy_preparations(recorded: Path, run: Path) -> None:
    """Add the commands that made the nodes' files to the image's run, which has had no set-up."""
    with suppress(FileNotFoundError):
        first, setup = (run_directory.read(one / setup_record.FILE, SetupRecord) for one in (recorded, run))
        setup.nodes.update(first.nodes)
        run_directory.write(run / setup_record.FILE, setup)


def _store_failures(
    checked: CheckedRun,
    failures: list[Failure],
    directory: Path,
    on_further: Callable[[Path, Results], None] | None,
) -> CheckedRun:
    """Put the first failure in the recorded run's place, and return it. The others become new runs."""
    first, *others = failures
    if UNSEEN_SYNCS in checked.results.untested:  # an image's own run has no faulty disk
        for failure in failures:
            failure.results.untested.append(UNSEEN_SYNCS)
    try:
        (recorded := first.directory / "recorded").mkdir()
        for failure in failures:  # a full disk must not cost the recorded run too
            _pack_image(failure, directory, failure.directory / "run" / CRASH_IMAGE)
        for path in directory.iterdir():
            if path.name != LOCK and not recorded.is_relative_to(path):
                path.rename(recorded / path.name)
        history = _move_run(first, recorded, directory)
    except OSError as error:
        raise StoreError(f"{directory}: a crash image failed ({first.symptom}): {error}") from error
    for failure in others:
        assert on_further is not None
        try:
            on_further(_store_further_failure(failure, recorded, directory), failure.results)
        except (OSError, StoreError) as error:
            first.results.untested.append(f"Another failed crash image ({failure.symptom}): {error}.")
    names = {one.name for one in first.results.log_findings}
    first.results.log_findings += [  # without their text, because the logs are those of the image
        msgspec.structs.replace(one, message=one.name, line=0, excerpt="")
        for one in checked.results.log_findings
        if one.name not in names
    ]
    return replace(checked, history=history, results=first.results)


def _store_finding(results: Results, finding: Failure, directory: Path) -> Results:
    """Store a portability finding with its own report and issue, and add it to the run's results."""
    (own := directory / "portability").mkdir()
    _pack_image(finding, directory, own / CRASH_IMAGE)
    _move_run(finding, directory, own)
    write_results_and_report(own, finding.results)
    return note_portability_finding(results, format_title(finding.symptom), own / "issue.md")


def _store_further_failure(failure: Failure, recorded: Path, first: Path) -> Path:
    with store.hold_run_lock(directory := run_directory.create_timestamped_directory(first.parent)):
        _move_run(failure, recorded, directory)
        summary = f"This is a further crash image of the run {first.name}."
        failure.results = amend_results(failure.results, [_make_verdict(summary, _count_repeats(failure))])
    return directory


def _move_run(failure: Failure, recorded: Path, directory: Path) -> History:
    """Move a failed image's run into a directory of the store, and return its history."""
    run, versions = failure.directory / "run", store.read_test_record(recorded).versions
    _copy_preparations(recorded, run)
    command = ["splitbrain", "replay", "--trust", str(directory / CRASH_IMAGE)]
    record = msgspec.structs.replace(store.read_test_record(run), versions=versions, command=command)
    store.write_test_record(run, record)
    for path in run.iterdir():
        shutil.move(path, directory)
    history, results = History.read(directory / "history.jsonl"), failure.results
    if failure.symptom != list_keys(results)[0]:  # other images have the first one too
        results.summary = split_by_symptom(results)[failure.symptom].summary
    results.summary = results.summary.replace(str(run), str(directory))
    for problem in results.problems:
        problem.message = problem.message.replace(str(run), str(directory))
    if failure.live_summary:
        results.tested.append(f"A kill during a run with the same faults failed too: {failure.live_summary}.")
    write_repeats(directory, history, failure.symptom, failure.runs, failure.failures)
    return history


def write_repeats(directory: Path, history: History, symptom: str, runs: int, failures: int) -> None:
    """Record how often an image's failure has repeated. The image holds the effects of all the faults."""
    kinds = [fault.kind for fault in list_injected_faults(history)]
    tried = repeats.FaultSet(size=len(kinds), kinds=(*dict.fromkeys(kinds),), runs=runs, failures=failures)
    smallest = 0 if failures else None
    record = repeats.Repeats(
        symptom=symptom, fault_count=len(kinds), sets=(tried,), smallest=smallest, is_image=True
    )
    repeats.write(directory, record)
