"""Checks linearizability: each operation appears to take effect atomically between invocation and completion.

Verifies
    that each key's operations have a total order that agrees with real time and with the model of the object.
    Keys are checked independently, because linearizability is a local property (Herlihy & Wing,
    "Linearizability", TOPLAS 12(3), 1990, theorem 1).

Does not verify
    anything across keys, liveness, or durability after the end of the history. Operations that the model
    lacks make the verdict unknown. The client's `fail` is trusted: a failed write is taken not to have
    happened.

Algorithm and source
    Registers with unique written values are checked by zones (`_zones`), and registers with reported versions
    by sorting (`_versioned`); both follow Gibbons & Korach 1997. Other data types use `monitors` where
    possible. The rest is searched with just-in-time linearization (`_search`: Wing & Gong 1993, Lowe 2017),
    with keys in parallel on all cores. The verdict is unknown if a search reaches its time or memory limit.

Complexity
    Zones: linear in the number of operations, for any number of keys, clients and crashes. Versions:
    O(n log n). Search: exponential in the number of concurrent operations.

Semantics
---------
- A register is initially None, and other objects are empty, free or 0, unless `initial` is given.
  INFER_INITIAL infers the initial value from the history (`checkers._common.initial_values`).
- `info` and unfinished operations may take effect at any time after their invocation, or never.
- If a cas states a mismatch (`ErrorCode.MISMATCH`), the register must have differed from the expected value
  at some moment during the cas, unless `_mismatches` excuses it. Any other failed cas is ignored. With
  `failed_cas="dropped"` all are ignored, as in Jepsen, and with "observed" all count, as in Porcupine.
- Reported versions (`history.Op.version`) are checked too: each write must create a greater one. On a key
  that `_versioned` leaves to the search, only the values are checked.
- With `stale_reads`, a register's read may take effect at any time before it completes. So may a mismatch,
  which is therefore ignored.

If there are many violations, `checkers.linearizability._ranking` selects the ones to show.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import zip_longest
from typing import TYPE_CHECKING, Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.initial_values import (
    annotate_with_initial_values,
    convert_initial_keys_to_history_types,
    expand_initial_option,
    find_candidate_initial_values,
    infer_initial_values,
)
from splitbrain.checkers._common.register_columns import (
    FailedCas,
    NotARegister,
    RegisterOperations,
    to_register_columns,
)
from splitbrain.checkers._common.register_kinds import CAS, FAILED_CAS
from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.linearizability import _strings as _kv
from splitbrain.checkers.linearizability._explanation import (
    VersionExplainer,
    ZoneExplainer,
    build_misplaced_append_evidence,
)
from splitbrain.checkers.linearizability._mismatches import drop_excused_mismatches
from splitbrain.checkers.linearizability._picture import build_diagram
from splitbrain.checkers.linearizability._ranking import PLAIN, ViolationCandidate, rank_violations
from splitbrain.checkers.linearizability._register_picture import build_register_diagram
from splitbrain.checkers.linearizability.models import (
    IMPOSSIBLE,
    UNKNOWN,
    Call,
    Kv,
    Model,
    ModelFailed,
    MultiRegister,
    build_model_by_name,
)
from splitbrain.checkers.linearizability.monitors import (
    CallColumns,
    MonitorCannotDecide,
    Rows,
    find_monitor_for_model,
)
from splitbrain.checkers.linearizability.monitors._evidence import build_evidence
from splitbrain.harness.history import INFO, OK, History
from splitbrain.harness.support.kernels.timing import read_checker_clock
from splitbrain.harness.support.terminal import inflect
from splitbrain.harness.verdict import Evidence, Validity, Verdict, pick_most_severe_validity

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability._search import SearchProblem, SearchResult

# Modules with kernels are imported inside functions, because importing Numba would slow every command's
# start.

STATE_BYTES = 200
"""The estimated memory overhead of one model state in the search's tables."""
OPERATIONS_MAX = 100
"""The maximum number of operations shown for one violation. The last ones are kept."""

_BLIND_UPDATES = ("write", "put", "append", "enqueue", "push", "insert")
"""The operations of the built-in models that succeed in any state."""
_SMALL_KEY_OPERATIONS = 16
"""The search of such a key takes less time than its set-up, so threads would only compete for the GIL."""
_SMALL_KEY_SECONDS = 1.0
"""The least time limit of a small key. Among many keys, an equal share could end during the set-up."""


@dataclass(frozen=True, slots=True)
class Linearizable:
    """Checks that a history is linearizable with respect to a model.

    `model` is a name in `models.MODELS`, "semaphore:N", or "module:Class" for a custom `Model`.
    """

    model: str = "cas-register"
    failed_cas: FailedCas = "stated"
    time_limit: float = 60.0
    """The time limit in seconds for all searches together. The other algorithms are not limited."""
    memory_limit: int = 2 << 30
    """The limit in bytes on the configurations that all searches hold at one time."""
    evidence_max: int = 5
    """The maximum number of keys whose violation is shown. The rest are only counted."""
    stale_reads: bool = False
    writes_last: bool = False
    """Whether writes are known to be durable. An apparently lost write is then reported as a stale read."""
    initial: Any = None
    """The initial value of every object. For registers, it may be a map from key to initial value."""
    is_generated: bool = False
    """Whether the operations come from the workload `register`. See `_mismatches`."""
    needs_observation: bool = False
    """Whether a history of nothing but writes is unknown. A part of a history may well have no read."""

    @property
    def name(self) -> str:
        return "linearizable"

    def check(self, history: History) -> Verdict:
        if not len(history.operations):
            return _build_unknown_verdict("There is nothing to judge: no client did anything.")
        if self.model not in ("register", "cas-register"):
            try:
                return _LinearizabilityCheck(self, history).check_non_register_model(
                    self._build_model(history)
                )
            except (ModelFailed, NotARegister) as error:
                return _build_unknown_verdict(f"Not judged: {error}.")
        if self.model == "register" and "cas" in history.fs:
            return _build_unknown_verdict(
                "Operations cas: the model register has read and write; try cas-register."
            )
        try:
            if self.initial is INFER_INITIAL:
                return self._check_with_inferred_initial_values(history)
            columns = self._build_register_columns(history, expand_initial_option(history, self.initial))
        except NotARegister as error:
            return _build_unknown_verdict(f"Not judged: {error}.")
        return _LinearizabilityCheck(self, history).check_registers(columns)

    def _build_model(self, history: History) -> Model:
        model = build_model_by_name(self.model)
        if isinstance(model, MultiRegister) and isinstance(self.initial, Mapping):
            return model.with_initial_value(
                convert_initial_keys_to_history_types(self.initial, model.list_keys_in_history(history))
            )
        if self.initial is INFER_INITIAL or (self.initial is None and not isinstance(model, MultiRegister)):
            return model
        return model.with_initial_value(self.initial)

    def _build_register_columns(
        self, history: History, initial: Mapping[int, Any] | None = None
    ) -> RegisterOperations:
        if self.failed_cas == "stated" and not self.stale_reads:
            columns = to_register_columns(history, "stated", initial)
            return drop_excused_mismatches(history, columns, is_generated=self.is_generated)
        failed_cas: FailedCas = "dropped" if self.failed_cas == "stated" else self.failed_cas
        columns = to_register_columns(history, failed_cas, initial)
        return columns.with_stale_reads_allowed() if self.stale_reads else columns

    def _check_with_inferred_initial_values(self, history: History) -> Verdict:
        """Check registers whose initial values must be inferred from the history."""
        columns = self._build_register_columns(history)
        initial = infer_initial_values(history, columns)
        if initial:
            columns = self._build_register_columns(history, initial)
        keys = _LinearizabilityCheck(self, history)
        verdict = keys.check_registers(columns)
        if initial is None or not (keys.violations or initial):
            return verdict
        left = keys.invalid_keys - initial.keys()
        if left and self.stale_reads:  # any read may be of the initial value, which is too many to try
            columns = keys.select_evidence_operations(columns, left)
        if left and (more := self._find_valid_initial_values(history, columns, left)):
            initial |= more
            verdict = _LinearizabilityCheck(self, history).check_registers(
                self._build_register_columns(history, initial)
            )
        return annotate_with_initial_values(
            verdict, {history.keys[key]: value for key, value in initial.items()}
        )

    def _find_valid_initial_values(
        self, history: History, columns: RegisterOperations, invalid_keys: set[int]
    ) -> dict[int, Any]:
        """Look, for each of `invalid_keys`, for an initial value that makes the key's violation disappear.

        Return a map from key to that value. Keys for which no value helps are left out.
        """
        found: dict[int, Any] = {}
        candidates = find_candidate_initial_values(history, columns, invalid_keys)
        for values in zip_longest(*candidates.values()):
            by_key = {
                key: value
                for key, value in zip(candidates, values, strict=True)
                if value is not None and key not in found
            }
            some = self._build_register_columns(history, by_key).select_keys(list(by_key))
            keys = _LinearizabilityCheck(replace(self, evidence_max=0), history)
            keys.check_registers(some)
            found |= {key: value for key, value in by_key.items() if key not in keys.invalid_keys}
        return found


def _build_unknown_verdict(summary: str) -> Verdict:
    return Verdict(checker="linearizable", valid="unknown", summary=summary)


@dataclass(frozen=True, slots=True)
class _SearchTask:
    """One key's operations, to be checked by the linearizability search because no fast algorithm could."""

    key: int
    rows: NDArray[Any]
    """Positions in `History.operations`."""
    problem: Callable[[], SearchProblem]
    table: _IntegerEncodedModel | None = None
    initial: Any = None
    """The initial value, if the object is a register."""
    is_about_mismatch: bool = False
    """Whether the key is known to be linearizable without its mismatches."""


@dataclass(slots=True)
class _LinearizabilityCheck:
    """One run of the `Linearizable` checker on one history. It collects the results for all keys."""

    checker: Linearizable
    history: History
    violations: list[ViolationCandidate] = field(default_factory=list)
    """One violation for each key that is not linearizable."""
    undecided: dict[str, str] = field(default_factory=dict)
    configurations: int = 0
    searched: set[int] = field(default_factory=set)
    deadline: float | None = None
    """When all searches must end. The first one sets it."""
    registers: list[RegisterOperations] = field(default_factory=list)
    """The operations that were checked as registers."""
    has_mismatches: bool = False

    @property
    def invalid_keys(self) -> set[int]:
        """The keys that are not linearizable."""
        return {one.key for one in self.violations}

    def select_evidence_operations(
        self, columns: RegisterOperations, keys: Collection[int]
    ) -> RegisterOperations:
        """Return the operations of `columns` that appear in the evidence for the violations on `keys`."""
        events = [event for one in self.violations if one.key in keys for event in one.evidence().operations]
        return columns.select_operations(np.isin(self.history.operations.invoke[columns.row], events))

    def check_registers(self, columns: RegisterOperations) -> Verdict:
        """Check the register operations, and return the verdict.

        Stated mismatches need a search, so they are added last, and only on keys without another violation.
        """
        self.has_mismatches = FAILED_CAS in columns.kind
        is_stated = (columns.kind == FAILED_CAS) & (self.checker.failed_cas == "stated")
        self._check_register_operations(columns.select_operations(~is_stated) if is_stated.any() else columns)
        keys = np.setdiff1d(columns.key[is_stated], [*self.invalid_keys])
        tasks = _build_search_tasks(columns, keys)
        tasks = [one for one in tasks if str(self.history.keys[one.key]) not in self.undecided]
        self._search_remaining_keys([replace(one, is_about_mismatch=True) for one in tasks])
        is_used = np.zeros(columns.keys, np.bool_)
        is_used[columns.key] = True
        return self._build_verdict(len(columns.row), int(np.count_nonzero(is_used)))

    def _check_register_operations(self, columns: RegisterOperations) -> None:
        """Record the violations among the register operations.

        The linear-time zone algorithm runs first, then the check of reported versions. The general search
        gets the keys that remain undecided.
        """
        from splitbrain.checkers.linearizability import _versioned, _zones

        self.registers.append(columns)
        general, kind, observed, written = _zones.drop_uncheckable_operations(
            columns.kind, columns.key, columns.observed, columns.written, columns.keys, columns.values
        )
        once = replace(columns, kind=kind, observed=observed, written=written) if general.any() else columns
        sound = self._check_by_zones(once)
        versions = _versioned.check_versions(self.history, columns)
        if versions is not None:
            found, shown = versions

            def build_version_evidence(key: int) -> Evidence:
                words = VersionExplainer(self.history, columns, key)
                return words.build_evidence(int(found[key]), shown[key].tolist())

            def choose_zone_or_version_evidence(zone_violation: ViolationCandidate) -> Evidence:
                first = zone_violation.evidence()
                is_mixed = _versioned.has_version_conflict_in_evidence(self.history, columns, first)
                return build_version_evidence(zone_violation.key) if is_mixed else first

            self.violations = [
                replace(one, evidence=partial(choose_zone_or_version_evidence, one))
                if _versioned.IN_ORDER < found[one.key] < _versioned.UNDECIDED
                else one
                for one in self.violations
            ]
            for key in np.flatnonzero(sound & (found < _versioned.UNDECIDED)).tolist():
                general[key] = False
                if found[key] != _versioned.IN_ORDER:
                    last = max(int(columns.start[at]) for at in shown[key] if at >= 0)
                    self._record_violation(key, last, partial(build_version_evidence, key))
        self._search_remaining_keys(_build_search_tasks(columns, np.flatnonzero(general & sound)))

    def _check_by_zones(
        self, columns: RegisterOperations, value_strings: Sequence[str] | None = None
    ) -> NDArray[np.bool_]:
        """Check registers with the linear-time algorithm in `_zones`, and record their violations.

        Return a mask of the keys without a violation. If the registers were translated from `kv` operations,
        `value_strings` has the string for each value id.
        """
        from splitbrain.checkers.linearizability import _zones

        found, shown, ends = _zones.check_zones(columns)

        def build_zone_evidence(key: int) -> Evidence:
            words = ZoneExplainer(self.history, columns, key, ends, value_strings, self.checker.writes_last)
            return words.build_evidence(int(found[key]), shown[key].tolist())

        for key in np.flatnonzero(found).tolist():
            finished, began = _zones.extract_contradicting_pair(int(found[key]), shown[key].tolist())
            event = int(self.history.operations.invoke[columns.row[began]])
            illegal_after = PLAIN if finished < 0 else int(ends[finished])
            self._record_violation(key, event, partial(build_zone_evidence, key), illegal_after)
        sound: NDArray[np.bool_] = found == _zones.NO_VIOLATION
        return sound

    def _check_ambiguous_kv_key(
        self, key: int, translations: Sequence[RegisterOperations], value_strings: Sequence[str]
    ) -> None:
        """Check a `kv` key whose operations have several possible `translations` to register operations.

        Record a violation only if no translation is linearizable. `value_strings` has the string for each
        value id.
        """
        from splitbrain.checkers.linearizability import _zones

        results = [_zones.check_zones(way) for way in translations]
        if any(found[key] == _zones.NO_VIOLATION for found, _, _ in results):
            return

        def build_ambiguous_append_evidence() -> Evidence:
            each = [
                ZoneExplainer(self.history, way, key, ends, value_strings).build_evidence(
                    int(found[key]), shown[key].tolist()
                )
                for way, (found, shown, ends) in zip(translations, results, strict=True)
            ]
            note = "No other order of the equal appends is linearizable either."
            return msgspec.structs.replace(
                each[0],
                summary=f"{each[0].summary} {note}",
                operations=sorted({event for one in each for event in one.operations}),
            )

        self._record_violation(key, 0, build_ambiguous_append_evidence)

    def check_non_register_model(self, model: Model) -> Verdict:
        """Check the history against a model other than a register, and return the verdict.

        The model's fast algorithm runs first, if it has one. The general search gets the keys that remain
        undecided.
        """
        history, operations = self.history, self.history.operations
        strange = {history.fs[f] for f in np.unique(operations.f)} - model.functions
        if strange:
            return _build_unknown_verdict(
                f"Not judged: operations {', '.join(sorted(strange))}; the model {self.checker.model} has "
                f"{', '.join(sorted(model.functions))}."
            )
        read_only = np.array([f in model.read_only for f in history.fs])[operations.f]
        counts = (operations.outcome == OK) | ((operations.outcome >= INFO) & ~read_only)
        rows = np.flatnonzero(counts)
        rows = rows[np.argsort(operations.key[rows], kind="stable")]
        keys, first = np.unique(operations.key[rows], return_index=True)
        by_key = list(zip(keys.tolist(), np.split(rows, first)[1:], strict=True))
        strings = type(model) is Kv and model.initial == Kv.initial
        left = (
            self._check_kv_keys_as_registers(by_key)
            if strings
            else self._check_by_data_type_monitor(model, by_key)
        )
        tasks = []
        for key, part in left:
            table = _IntegerEncodedModel(model, history, part, self.checker.memory_limit)
            tasks.append(_SearchTask(key, part, partial(table.build_problem, read_only[part]), table))
        self._search_remaining_keys(tasks)
        return self._build_verdict(len(rows), len(keys))

    def _check_by_data_type_monitor(
        self, model: Model, by_key: Sequence[tuple[int, Rows]]
    ) -> list[tuple[int, Rows]]:
        """Check each key with the fast algorithm for the model's data type, if there is one.

        Return the keys that remain undecided, each with the rows of its operations.
        """
        monitor = find_monitor_for_model(model)
        if monitor is None:
            return list(by_key)
        left = []
        for key, rows in by_key:
            try:
                violation = monitor(CallColumns.from_history(self.history, model, rows))
            except MonitorCannotDecide as ambiguous:
                parts = [rows] if ambiguous.parts is None else ambiguous.parts
                left += [(key, part) for part in parts]
                continue
            if violation is not None:
                name = self.history.keys[key]
                begun = int(self.history.operations.invoke[violation.stuck])
                self._record_violation(
                    key, begun, partial(build_evidence, self.history, model, violation, name)
                )
        return left

    def _check_kv_keys_as_registers(self, by_key: Sequence[tuple[int, Rows]]) -> list[tuple[int, Rows]]:
        """Check the keys of a `kv` history by translating them to registers, where possible.

        Return the keys that remain undecided, each with the rows of its operations.
        """
        found = _kv.translate_kv_to_registers(self.history, by_key)
        for violation in found.two_places:
            begun = int(self.history.operations.invoke[violation.reads[0]])
            self._record_violation(
                violation.key, begun, partial(build_misplaced_append_evidence, self.history, violation)
            )
        for known in found.known:
            appended = known.key[known.kind == CAS]  # their evidence would need the reads that order them
            self.registers.append(known.select_operations(~np.isin(known.key, appended)))
            self._check_by_zones(known, found.texts)
        for key, translations in found.choices.items():
            self._check_ambiguous_kv_key(key, translations, found.texts)
        return found.left

    def _search_remaining_keys(self, tasks: Sequence[_SearchTask]) -> None:
        """Run the general linearizability search on each key in `tasks`, smallest first.

        Each search gets a fair share of the remaining time and of the memory.
        """
        if not tasks:
            return
        from splitbrain.checkers.linearizability import _search

        workers = min(len(tasks), os.cpu_count() or 1)
        memory_bytes_max = self.checker.memory_limit // workers
        end = self.deadline = self.deadline or read_checker_clock() + self.checker.time_limit
        tasks = sorted(tasks, key=lambda one: len(one.rows))
        small = sum(len(one.rows) <= _SMALL_KEY_OPERATIONS for one in tasks)

        def run_search_task(task_index: int) -> tuple[SearchProblem, SearchResult]:
            one = tasks[task_index]
            now = read_checker_clock()
            share = workers / (len(tasks) - task_index) * (end - now)
            deadline = min(end, now + max(share, _SMALL_KEY_SECONDS if task_index < small else 0.0))
            problem = one.problem()
            step = None if one.table is None else one.table.compute_next_state
            try:
                result = _search.search_for_linearization(
                    problem, step, deadline=deadline, memory_bytes_max=memory_bytes_max
                )
            except _StateLimitExceeded:
                result = _search.SearchResult("out of memory", 0)
            return problem, result

        serial = len(tasks) if workers == 1 else small
        results = list(map(run_search_task, range(serial)))
        with ThreadPoolExecutor(workers) as pool:
            results += pool.map(run_search_task, range(serial, len(tasks)))
        for one, (problem, result) in zip(tasks, results, strict=True):
            self._record_search_result(one, problem, result)

    def _record_search_result(self, task: _SearchTask, problem: SearchProblem, result: SearchResult) -> None:
        self.searched.add(task.key)
        self.configurations += result.configurations
        if result.verdict == "not linearizable":
            from splitbrain.checkers.linearizability import _repeated

            begun = int(problem.start[result.stuck])
            found = _repeated.find_stale_read(problem, result.stuck)
            if found is None:
                evidence = partial(_build_search_evidence, self.history, task, problem, result.stuck)
                self._record_violation(task.key, begun, evidence)
            else:
                evidence = partial(
                    _repeated.build_stale_read_evidence,
                    self.history,
                    task.key,
                    task.rows,
                    found,
                    task.initial,
                )
                self._record_violation(task.key, begun, evidence, int(problem.finish[found.replaced]))
        elif result.verdict != "linearizable":
            why = f"{result.verdict} after {result.configurations} configurations"
            if result.stuck >= 0:
                text = describe.describe_operation(self.history, int(task.rows[result.stuck]))
                why += f", at completion {result.passed + 1} of {result.completions}: {text}"
            self.undecided[str(self.history.keys[task.key])] = why

    def _record_violation(
        self,
        key: int,
        invocation_index: int,
        build_evidence: Callable[[], Evidence],
        illegal_after: int | None = None,
    ) -> None:
        """Record a violation on `key`, unless the last recorded violation is on the same key.

        `build_evidence` builds the explanation, and is called only if needed.

        `invocation_index` and `illegal_after` are indices in the history, which help to choose the violations
        to report. At `invocation_index`, the offending operation was invoked. After `illegal_after`, its
        result was no longer legal. `illegal_after` is None if that moment is unknown.
        """
        if not self.violations or self.violations[-1].key != key:  # else another part of the same object
            self.violations.append(ViolationCandidate(key, invocation_index, build_evidence, illegal_after))

    def _has_observation(self) -> bool:
        """Return whether any result depends on an object's state."""
        operations = self.history.operations
        observes = np.array([f not in _BLIND_UPDATES for f in self.history.fs], np.bool_)[operations.f]
        has_version = self.history.version[operations.complete] >= 0
        return self.has_mismatches or bool(((observes | has_version) & (operations.outcome == OK)).any())

    def _build_verdict(self, operation_count: int, key_count: int) -> Verdict:
        scope = f"{operation_count} {inflect('operation', operation_count)}" + (
            f" on {key_count} keys" if key_count > 1 else ""
        )
        doubts: list[Evidence] = []
        if self.undecided:
            name, why = next(iter(self.undecided.items()))
            reason = (
                f"Not decided for {len(self.undecided)} of {key_count} keys (key {name}: {why}). Shorter "
                f"histories per key, fewer clients per key or unique written values make it decidable."
            )
            doubts.append(Evidence(kind="gave-up", summary=reason))
        validities: list[Validity] = ["valid"]
        evidence = [
            one.evidence()
            for one in rank_violations(self.history, self.violations, self.checker.evidence_max)
        ]
        if evidence and self.registers and not (self.checker.stale_reads or self.checker.writes_last):
            from splitbrain.checkers.linearizability._losses import name_losses

            evidence = name_losses(self.history, self.registers, self.invalid_keys, evidence)
            if len(evidence) > self.checker.evidence_max:  # the earliest violation must stay
                evidence.remove(max(evidence[1:], key=lambda one: one.accused or 0))
        offending = sorted(one.event for one in self.violations if one.event)  # 0 stands for an unknown one
        if self.violations:
            validities.append("invalid")
            of = f" on {len(self.violations)} of {key_count} keys" if key_count > 1 else ""
            shown = f": {evidence[0].summary}" if evidence else "."
            summary = f"Not linearizable{of}{shown}"
        elif doubts:
            validities.append("unknown")
            summary = doubts[0].summary
        elif not (self.history.operations.outcome == OK).any():
            validities.append("unknown")
            summary = (
                f"There is nothing to judge: none of {len(self.history.operations)} "
                f"{inflect('operation', len(self.history.operations))} succeeded."
            )
        elif self.checker.needs_observation and not self._has_observation():
            validities.append("unknown")
            summary = "There is nothing to judge: values were written, but no read succeeded."
        else:
            summary = f"Linearizable: {scope} fit{'s' * (operation_count == 1)} one sequential order."
            if (ignored := len(self.history.operations) - operation_count) == 1:
                summary += " The other one neither changed a value nor showed one."
            elif ignored:
                summary += f" The other {ignored} neither changed a value nor showed one."
        return Verdict(
            checker=self.checker.name,
            valid=pick_most_severe_validity(validities),
            summary=summary,
            evidence=evidence,
            doubts=doubts,
            details={
                "operations": operation_count,
                "keys": key_count,
                "keys invalid": len(self.violations),
                **({"offending operations": offending} if len(offending) > 1 else {}),
                "keys undecided": self.undecided,
                "keys by zones": key_count - len(self.searched),
                "keys by search": len(self.searched),
                "configurations": self.configurations,
                "failed cas": self.checker.failed_cas,
            },
        )


def _build_search_tasks(columns: RegisterOperations, keys: NDArray[np.int64]) -> list[_SearchTask]:
    """Group the register operations on `keys` into one search task per key."""
    if not len(keys):
        return []
    order = np.argsort(columns.key, kind="stable")
    bounds = np.searchsorted(columns.key[order], np.arange(columns.keys + 1))
    tasks = []
    for key in keys.tolist():
        which = order[bounds[key] : bounds[key + 1]]
        problem = partial(build_register_problem, columns, which, key)
        tasks.append(_SearchTask(key, columns.row[which], problem, initial=columns.initial.get(key)))
    return tasks


def build_register_problem(columns: RegisterOperations, which: NDArray[Any], key: int) -> SearchProblem:
    """Return the input of the linearizability search for the register `key`.

    `which` has the positions of that register's operations in `columns`.
    """
    from splitbrain.checkers.linearizability._search import SearchProblem

    return SearchProblem(
        kind=columns.kind[which],
        observed=columns.observed[which],
        written=columns.written[which],
        start=columns.start[which],
        finish=columns.finish[which],
        initial=key,
        horizon=columns.horizon,
    )


class _StateLimitExceeded(Exception):
    """A model's states have exceeded the search's memory limit."""


class _IntegerEncodedModel:
    """An adapter that presents a Python `Model` to the compiled search, which handles only integers.

    It gives each state and each distinct operation a number, and computes transitions between them.
    """

    def __init__(
        self, model: Model, history: History, rows: NDArray[np.int64], memory_bytes_max: int
    ) -> None:
        self.model = model
        self.memory_bytes_left = memory_bytes_max
        self.horizon = len(history)
        self.operations = history.operations.take(rows)
        fs = [history.fs[f] for f in self.operations.f]
        results = history.results(self.operations)
        crashed = self.operations.outcome >= INFO
        self.states: list[Any] = [model.initial]
        self.state_ids: dict[Any, int] = {model.initial: 0}
        self.classes: list[Call] = []
        class_ids: dict[str, int] = {}
        self.class_of = np.empty(len(rows), np.int64)
        for i, argument in enumerate(history.arguments(self.operations)):
            result = UNKNOWN if crashed[i] else results[i]
            process = int(history.client[self.operations.invoke[i]]) if model.by_process else -1
            token = f"{fs[i]} {argument!r} {result!r} {process}"
            if token not in class_ids:
                class_ids[token] = len(self.classes)
                self.classes.append(Call(fs[i], argument, result, process))
            self.class_of[i] = class_ids[token]

    def build_problem(self, read_only: NDArray[np.bool_]) -> SearchProblem:
        from splitbrain.checkers.linearizability._search import TABLE, TABLE_READ_ONLY, SearchProblem

        finish = np.where(self.operations.outcome >= INFO, self.horizon, self.operations.complete)
        kind = np.where(read_only, TABLE_READ_ONLY, TABLE).astype(np.int8)
        unused = np.full(len(kind), -1, np.int64)
        return SearchProblem(kind, self.class_of, unused, self.operations.invoke, finish, 0, self.horizon)

    def compute_next_state(self, state: int, operation_id: int) -> int:
        call = self.classes[operation_id]
        try:
            after = self.model.step(self.states[state], call)
            if after is IMPOSSIBLE:
                return -1
            if after not in self.state_ids:
                self.state_ids[after] = len(self.states)
                self.states.append(after)
                self.memory_bytes_left -= STATE_BYTES + sys.getsizeof(after)
        except ModelFailed:
            raise
        except Exception as error:
            what = f"{call.f} {call.argument!r} -> {call.result!r} in the state {self.states[state]!r}"[:300]
            name = type(self.model).__name__
            raise ModelFailed(
                f"the model {name} failed at {what}: {type(error).__name__}: {error}"
            ) from error
        if self.memory_bytes_left < 0:
            raise _StateLimitExceeded
        return self.state_ids[after]


def _build_search_evidence(
    history: History, task: _SearchTask, problem: SearchProblem, stuck_operation: int
) -> Evidence:
    """Build the evidence for a key that the search found not linearizable, from a small counterexample.

    `task` is the key's search task, and `stuck_operation` is the operation of `problem` that could not be
    linearized.
    """
    from splitbrain.checkers.linearizability._smallest import shrink_counterexample

    part = shrink_counterexample(
        problem, None if task.table is None else task.table.compute_next_state, stuck_operation
    )
    name = history.keys[task.key]
    stuck = int(task.rows[part.stuck])
    involved = [int(row) for row in task.rows[part.operations]]
    others = len(involved) - 1
    before = (
        ""
        if not others
        else f" (with {others} other operation{'s' * (others > 1)} before it or concurrent with it)"
    )
    where = "" if name is None else f" on key {name}"
    shown = involved[-OPERATIONS_MAX:]
    since = "" if part.from_start else ", whatever the value was before"
    why = f"{describe.describe_operation(history, stuck)} fits in no order{before}{since}."
    if task.table is None:
        drawn = build_register_diagram(
            history, shown, stuck, from_start=part.from_start, initial=task.initial
        )
    else:
        made = build_diagram(history, task.table.model, shown, why)
        drawn = {} if made is None else {"picture": made}
    headline = "Wrong mismatch of a compare-and-set" if task.is_about_mismatch else "No order explains it"
    return Evidence(
        kind="no-order",
        summary=f"{headline}{where}: {why}",
        operations=describe.list_event_indices(history, shown),
        accused=int(history.operations.invoke[stuck]),
        key=name,
        details={
            "kind": "no order",
            "stuck": describe.describe_operation(history, stuck),
            "operations": [describe.describe_operation(history, row) for row in shown],
            "operations not shown": len(involved) - len(shown),
            **(drawn if len(shown) == len(involved) else {}),
        },
    )
