"""An application's own invariant, as the `[operations]` and `[checks]` of its system file state it.

Clients send each operation with a unique ID. After the recovery, the checks are repeated until their results
have stopped changing. A check that holds is repeated too, because a worker may yet do a job again.
Once all checks hold, that time is spent on more operations (`harness.run.watch`), and the checks follow them.
A count that must grow is read first, and a few more operations follow it. Its growth then shows that the
application works after the last fault. A script in `load` starts with the first probe, in the set-up, and
is stopped after that first count. If it is the only load, the clients just connect to the nodes.
"""

from __future__ import annotations

import itertools
import secrets
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from splitbrain.checkers._invariant.run import ON_REPLICA, Run, get_check_name, get_replica
from splitbrain.checkers._invariant.violations import find_violations, list_unfinished_work
from splitbrain.checkers.deadlines import allow_for_backoff
from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import ObservedRun, Requirement
from splitbrain.checkers.invariant import (
    SHOWN_MAX,
    STOP_LOAD,
    TRICKLE,
    EffectsAreSeen,
    FinalChecks,
    Polls,
    Query,
    Result,
)
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.judge.windows import list_windows
from splitbrain.harness.records.failure_kinds import KINDS_BY_SOURCE, join_key
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.described.invariant import Invariant
from splitbrain.harness.systems.described.invariant_client import (
    FINAL_IDS,
    FIRST_IDS,
    GROUP_SIZE,
    PROBE_IDS,
    TRICKLE_IDS,
    InvariantClient,
    find_ids,
    parse_count,
)
from splitbrain.harness.systems.described.load import START_SECONDS
from splitbrain.harness.terms import build_terms
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.harness.worlds.cluster import OperationFollowingCluster
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._invariant_deletions import Deletions
from splitbrain.workloads._invariant_polls import CountWatch, Overtime, is_earlier_work_done

BACKLOG_SECONDS = 60.0
"""For how long results may keep changing, in addition to `within`."""
OVERTIME_SECONDS = 120.0
"""How much longer than a default `within` the run waits for work. A job queue's leases often last 90 s."""
_ROUNDS = 6
"""How often each check is made in the time `within`."""
_CONFIRMATION_SECONDS_MAX = 1.0
_Phase = Literal["early", "final", "overtime"]
_PAGE_PROBES = 20
"""How often a round of the probe for a page limit sends each operation. A worker may wait for a batch."""
_ROW_MAX = 200
_ATTEMPTS = 3
"""How often a count may be tried first, and how often each operation is then sent."""


class InvariantWorkload(Workload):
    """A workload that sends an application's own requests, and ends with its own checks."""

    name = "invariant"
    detects = ("lost write",)
    models = frozenset[str]()
    rate = 20.0
    profile = WorkloadProfile(
        functions=("submit", "check", "probe", "stop-load"),
        activity="send the application's requests, each with a new number as `{id}`",
        drives_application=True,
    )

    def generator(self, test: Test) -> Source:
        if not (invariant := _get_invariant(test)).operations:
            return gen.repeat(Operation("probe", key="connection"))
        # The IDs do not come from the seed, because a replay may find the data of an earlier run.
        return _build_submissions(invariant, _choose_first_id(test))

    def get_burst_size(self, test: Test) -> int:
        return GROUP_SIZE if _get_invariant(test).list_grouped_operations() else 1

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        invariant = _get_invariant(test)
        count = len(invariant.submissions) * (1 + len(invariant.deletions)) + 2 * (
            self.get_burst_size(test) - 1
        )
        return max(1.0, 2 * count / test.rate)

    def final_generator(self, test: Test) -> Source:
        invariant = _get_invariant(test)
        limit_ns = gen.nanoseconds(_compute_settling_seconds(invariant))
        return _CheckGenerator(
            invariant, _build_round(test), test.concurrency, limit_ns, _list_growth_steps(test)
        )

    def get_final_seconds(self, test: Test) -> float:
        invariant = _get_invariant(test)
        return _compute_settling_seconds(invariant) + (0.0 if invariant.is_within_given else OVERTIME_SECONDS)

    def get_watch_seconds(self, test: Test) -> float:
        invariant = _get_invariant(test)
        return invariant.within_seconds if invariant.operations else 0.0

    def has_settled(self, test: Test, completion: Op, read_history: Callable[[], History]) -> bool:
        """Return whether a round has ended in which every check holds, and shows the last operations."""
        keys = [str(check.key) for check in _build_round(test)]
        if (completion.f, completion.type, completion.key) != ("check", "ok", keys[-1]):
            return False
        run = Run(history := read_history())
        polls, sent_ns = run.polls.latest, max((one.end.time for one in run.submissions), default=0)
        if not all(key in polls and polls[key].invoke.time >= sent_ns for key in keys):
            return False
        if any(find_violations(run, run.polls, are_final=True)):
            return False
        return all(one.status != "missing" for one in EffectsAreSeen().check(ObservedRun(history, 0.0)))

    def build_further_operations(self, test: Test, history: History) -> Source:
        """Return operations whose IDs follow those of the main phase, in a new group."""
        sent = (one.invoke.value for one in Run(history).submissions)
        last = max((one for one in sent if one < TRICKLE_IDS.start), default=FIRST_IDS.start)
        return _build_submissions(_get_invariant(test), (last // GROUP_SIZE + 1) * GROUP_SIZE)

    def build_deciding_reads(self, test: Test, history: History) -> Source:
        """Return a round of checks for each node. The last one decides, if no result has changed."""
        invariant, checks = _get_invariant(test), _build_round(test)
        limit_ns = gen.nanoseconds(_compute_settling_seconds(invariant))
        nodes = min(len(test.options.client_nodes), test.concurrency)
        return gen.then(
            gen.sleep(min(invariant.within_seconds / _ROUNDS, _CONFIRMATION_SECONDS_MAX)),
            _CheckGenerator(invariant, checks, test.concurrency, limit_ns, (), Run(history).polls, nodes),
        )

    def build_observations(self, test: Test) -> Source:
        """Return reads of the counts during the faults. Later operations would cover up a loss.

        With several services, one read of each listing shows whether its work lags, as a worker's does.
        """
        invariant = _get_invariant(test)
        checks = [_build_check(invariant, name, [*invariant.checks], "early") for name in invariant.checks]
        counts = [one for one in checks if one.value["expect"] == "growth"]
        listings = [one for one in checks if one.value["expect"] in ("exactly once", "at least once")]
        if len(test.options.roles.services) < 2:
            listings = []
        if not (counts or listings) or test.nemesis.generator is None:
            return None
        return CountWatch(counts, gen.nanoseconds(test.time_limit), listings)

    def list_progress_checks(self, test: Test) -> Sequence[Operation]:
        """Return the checks that show whether work gets done."""
        checks = _build_round(test, "early")
        return [one for one in checks if one.value["expect"] in ("exactly once", "at least once", "growth")]

    def get_work_seconds(self, test: Test) -> float:
        """Return how long the final checks would wait for work that is missing."""
        invariant = _get_invariant(test)
        return invariant.within_seconds + (0.0 if invariant.is_within_given else OVERTIME_SECONDS)

    def is_earlier_work_done(self, test: Test, history: History, due_ns: int) -> bool:
        windows = list_windows(history, build_terms(test.promise, test))
        return is_earlier_work_done(history, due_ns, windows)

    def build_wait_for_skew(self, test: Test, history: History, seconds: float) -> Source:
        """Return more checks, if work is missing that the nodes' clocks can delay by `seconds`."""
        invariant, run = _get_invariant(test), Run(history)
        checks = [replace(one, value={**one.value, "skew": seconds}) for one in _build_round(test)]
        wait: Source
        if list_unfinished_work(run, run.polls):
            end_ns = int(history.time[-1]) + gen.nanoseconds(seconds)
            wait = Overtime(partial(_is_work_done, run), run.polls, checks, 0, end_ns)
        elif _has_stalled_count(run):
            wait = gen.sleep(seconds)
        else:
            return None
        limit_ns = gen.nanoseconds(_compute_settling_seconds(invariant))
        return gen.then(wait, _CheckGenerator(invariant, checks, test.final_thread_count, limit_ns, ()))

    def build_overtime(self, test: Test, read_history: Callable[[], History]) -> Source:
        """Return a longer wait, if only a default bound would blame the application for something new.

        Its operations also show whether a listing is a page. Without the wait, a probe does.
        """
        invariant, run = _get_invariant(test), Run(history := read_history())
        unfinished = list_unfinished_work(run, run.polls)
        if invariant.is_within_given:
            return _build_page_probe(test, run)
        keys = {join_key(KINDS_BY_SOURCE[f"invariant:{work.kind}"], work.poll.name) for work in unfinished}
        if test.list_open_keys is not None:
            keys -= test.list_open_keys(history)
        if keys <= test.known_symptoms:
            return _build_page_probe(test, run)
        names, checks = {work.poll.name for work in unfinished}, _build_round(test, "overtime")
        polls = Polls({key: poll for key, poll in run.polls.latest.items() if poll.name in names})
        steps = [check for check in checks if check.key in polls.latest]
        steps += [Operation(TRICKLE, key=name) for name in invariant.operations]
        limit_ns = gen.nanoseconds(_compute_settling_seconds(invariant))
        seconds = allow_for_backoff(history, OVERTIME_SECONDS)
        end_ns = int(history.time[-1]) + gen.nanoseconds(seconds)
        return gen.then(
            Overtime(partial(_is_work_done, run), polls, steps, _choose_trickle_id(), end_ns),
            _CheckGenerator(invariant, checks, test.final_thread_count, limit_ns, ()),
        )

    def make_probe_operation(self) -> Operation:
        return Operation("probe")

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        system: Any = test.system
        watcher = cluster if isinstance(cluster, OperationFollowingCluster) else None
        return _Client(_get_invariant(test), system.open_invariant_client(cluster, node), watcher)

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return OperationsRecover(classify=_get_operation_name), EffectsAreSeen()

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return FinalChecks(), *build_common_checkers(test)


def _get_invariant(test: Test) -> Invariant:
    if not isinstance(invariant := getattr(test.system, "invariant", None), Invariant):
        raise SetupError("the workload invariant needs a system file with [operations] and [checks]")
    return invariant


def _build_submissions(invariant: Invariant, first_id: int) -> Source:
    names = _iter_operation_names(invariant)
    turns = (Operation("submit", new_id, name) for new_id, name in enumerate(names, first_id))
    creators = {name: deletion.creator for name, deletion in invariant.deletions.items()}
    return Deletions(gen.to_generator(turns), creators) if creators else turns


def _has_stalled_count(run: Run) -> bool:
    counts = {key: poll.result.count for key, poll in run.before_last_submit.items()}
    return any(one is not None and one == run.polls.latest[key].result.count for key, one in counts.items())


def _is_work_done(run: Run, polls: Polls) -> bool:
    return not list_unfinished_work(run, polls, are_final=True)


def _build_page_probe(test: Test, run: Run) -> Source:
    """Return more operations and checks, until each listing that lacks IDs has grown. A page cannot grow."""
    short = {
        key: poll
        for key, poll in run.polls.latest.items()
        if run.polls.is_final(key) and poll.result.ids and run.list_unlisted_ids(poll)
    }
    if not short:
        return None

    def has_grown(polls: Polls) -> bool:
        return all(polls.latest[key].result.rows > poll.result.rows for key, poll in short.items())

    invariant = _get_invariant(test)
    listed = {name for poll in short.values() for name in poll.query.operations}
    steps = [Operation(TRICKLE, key=name) for name in invariant.operations if name in listed] * _PAGE_PROBES
    steps += [check for check in _build_round(test) if check.key in short]
    within_ns = gen.nanoseconds(invariant.within_seconds)
    pause_ns = within_ns // _ROUNDS
    end_ns = int(run.history.time[-1]) + within_ns + pause_ns
    return Overtime(has_grown, Polls(short), steps, _choose_trickle_id(), end_ns, pause_ns)


def _choose_trickle_id() -> int:
    return secrets.choice(TRICKLE_IDS[: len(TRICKLE_IDS) // 2 : GROUP_SIZE])


def _choose_first_id(test: Test) -> int:
    """Return a random ID, or that of the run which a crash image continues."""
    sent = (op.value for op in test.resumption.events if op.f == "submit") if test.resumption else ()
    first_ids = (value for value in sent if isinstance(value, int) and value in FIRST_IDS)
    return next(first_ids, secrets.choice(FIRST_IDS))


def _compute_settling_seconds(invariant: Invariant) -> float:
    growth = 2 * (invariant.within_seconds + START_SECONDS) if invariant.load else 0.0
    return 2 * invariant.within_seconds + BACKLOG_SECONDS + growth


def _iter_operation_names(invariant: Invariant) -> Iterator[str]:
    """Yield the operations in turn. Those with `{group}` get whole groups to themselves."""
    grouped = invariant.list_grouped_operations()
    others = [name for name in invariant.submissions if name not in grouped]
    for names in itertools.cycle(itertools.cycle(some) for some in (grouped, others) if some):
        yield from itertools.islice(names, GROUP_SIZE)


def _get_operation_name(op: Op) -> str | None:
    """Return the name of an operation, or of the probes that stand in for them beside a `load`."""
    return str(op.key) if op.f in ("submit", "probe") and op.key is not None else None


def _build_round(test: Test, phase: _Phase = "final") -> list[Operation]:
    """Return each check once, or once for each replica that it is required on."""
    invariant = _get_invariant(test)
    keys: list[str] = []
    for name, check in invariant.checks.items():
        keys += [f"{name}{ON_REPLICA}{replica}" for replica in check.list_replicas(test.options)] or [name]
    return [_build_check(invariant, key, keys, phase) for key in keys]


def _build_check(invariant: Invariant, key: str, all_keys: list[str], phase: _Phase) -> Operation:
    check = invariant.checks[get_check_name(key)]
    query = Query(
        check.expect,
        [*check.operations],
        invariant.within_seconds,
        all_keys,
        invariant.list_writing_operations(),
        invariant.list_grouped_operations(),
        invariant.within_origin,
        phase,
        [*invariant.deletions],
        [*check.gone],
    )
    return Operation("check", msgspec.to_builtins(query), key)


def _list_growth_steps(test: Test) -> list[Operation]:
    """Return the first reads of the counts that must grow, and the operations that should raise them."""
    invariant = _get_invariant(test)
    counts = [check for check in _build_round(test) if check.value["expect"] == "growth"]
    stop = [Operation(STOP_LOAD)] * (invariant.load is not None)
    if not counts:
        return stop
    grouped = invariant.list_grouped_operations()
    names = grouped * _ATTEMPTS + [name for name in invariant.operations if name not in grouped] * _ATTEMPTS
    first_id = secrets.choice(FINAL_IDS)
    submits = [Operation("submit", identifier, name) for identifier, name in enumerate(names, first_id)]
    for identifier, (name, deletion) in enumerate(invariant.deletions.items(), first_id + len(names)):
        submits += [Operation("submit", identifier, deletion.creator), Operation("submit", identifier, name)]
    return counts * _ATTEMPTS + submits + stop


class _CheckGenerator(msgspec.Struct, frozen=True):
    """A generator that makes the checks in turn, until all results are final or the time is up."""

    invariant: Invariant
    checks: Sequence[Operation]
    concurrency: int
    limit_ns: int
    steps: Sequence[Operation]
    """The operations that come first, one at a time."""
    polls: Polls = Polls()
    confirming_rounds: int = 0
    """How many rounds, made without a pause, make `polls` final by repeating it. A change sets this to 0."""
    count: int = 0
    began_ns: int = 0
    next_ns: int = 0
    pending: Op | None = None

    def op(self, context: Context) -> Step:
        names = [str(check.key) for check in self.checks]
        # The threads that are added for nodes without clients would only repeat the checks.
        if context.concurrency > self.concurrency or all(map(self.polls.is_final, names)):
            return None
        threads = [one for one in range(self.concurrency) if context.threads & context.get_thread_bit(one)]
        if not threads or self.next_ns > self.began_ns + self.limit_ns:
            return None
        turn = len(self.steps) or self.count // len(names)
        thread = threads[turn % len(threads)]  # each round asks the next node
        if self.pending is not None or not context.free & context.get_thread_bit(thread):
            return PENDING
        process = context.processes[thread]
        step = self.steps[0] if self.steps else self.checks[self.count % len(names)]
        is_deciding = turn + 1 == self.confirming_rounds
        value = {**step.value, "is_deciding": True} if is_deciding else step.value
        operation = Operation(step.f, value, step.key, process, max(context.time, self.next_ns))
        if self.steps:
            return operation, replace(self, steps=self.steps[1:])
        return operation, replace(self, count=self.count + 1, began_ns=self.began_ns or context.time)

    def update(self, context: Context, event: Op) -> Generator:
        if event.type == "invoke" and event.f in ("check", "submit", STOP_LOAD):
            return replace(self, pending=event)
        if self.pending is None or event.process != self.pending.process:
            return self
        polls = self.polls.add(self.pending, event)
        if not self.count:
            steps = [one for one in self.steps if one.f != "check" or one.key not in polls.latest]
            if event.f == STOP_LOAD and not (event.type == "ok" and event.value):  # it has not stopped yet
                steps = [Operation(STOP_LOAD)]
            return replace(self, polls=polls, pending=None, steps=steps)
        confirming = self.confirming_rounds if polls.changed_ns == self.polls.changed_ns else 0
        rounds, checks = divmod(self.count, len(self.checks))
        rest = 0.0 if checks or rounds < confirming else self.invariant.within_seconds / _ROUNDS
        next_ns = event.time + gen.nanoseconds(rest)
        return replace(self, polls=polls, pending=None, next_ns=next_ns, confirming_rounds=confirming)


def _is_about_trickle(row: str) -> bool:
    return bool(ids := find_ids(row)) and all(one in TRICKLE_IDS for one in ids)


class _Client:
    def __init__(
        self, invariant: Invariant, client: InvariantClient, watcher: OperationFollowingCluster | None = None
    ) -> None:
        self._invariant = invariant
        self._client = client
        self._watcher = watcher

    async def close(self) -> None:
        await self._client.close()

    async def invoke(self, operation: Operation) -> Any:
        name = str(operation.key)
        match operation.f:
            case "submit" | "trickle":
                if self._watcher is not None:
                    await self._watcher.follow_operation(operation.value)
                return await self._client.submit(name, operation.value) or operation.value
            case "stop-load":
                assert self._client.load is not None
                return await self._client.load.stop(self._invariant.within_seconds)
            case "probe":
                if self._invariant.load is not None and self._client.load is not None:
                    await self._client.load.start()
                if not self._invariant.operations:
                    return await self._client.connect()
                identifier = secrets.choice(PROBE_IDS)
                await self._client.submit(next(iter(self._invariant.operations)), identifier)
                return identifier
            case "check":
                rows = await self._client.run_check(get_check_name(name), get_replica(name))
                if (check := self._invariant.checks[get_check_name(name)]).expect == "growth":
                    return msgspec.to_builtins(Result([], count=parse_count(rows)))
                size = len(rows)
                if isinstance(operation.value, dict) and operation.value.get("phase") == "overtime":
                    rows = [row for row in rows if not _is_about_trickle(row)]
                ids = sorted(map(find_ids, rows))
                if check.operations:
                    return msgspec.to_builtins(Result([*filter(None, ids)], size=size))
                examples = map(self._invariant.credentials.hide, sorted(rows)[:SHOWN_MAX])
                return msgspec.to_builtins(Result(ids, [row[:_ROW_MAX] for row in examples]))
        raise ValueError(f"no such operation of an application: {operation.f}")
