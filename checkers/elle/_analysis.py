"""The steps of `analysis.analyse`, which `prefix` also runs on a derived history."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.elle import consistency, rules
from splitbrain.checkers.elle._history import HistoryWithDependencies
from splitbrain.checkers.elle._initial_values import apply_initial_values
from splitbrain.checkers.elle._workloads import find_dependencies
from splitbrain.checkers.elle.graph import find_graph_level_for_anomalies
from splitbrain.checkers.elle.transactions import Transactions, Workload, validate_workload
from splitbrain.harness.history import OK
from splitbrain.harness.support.terminal import inflect
from splitbrain.harness.verdict import Evidence, Validity, Verdict

if TYPE_CHECKING:
    from splitbrain.checkers.elle import cases
    from splitbrain.checkers.elle._decisions import BaseConsistencyModelChecker
    from splitbrain.checkers.elle.cases import AnomalyCase

EVIDENCE_MAX = 5
_UNWRITTEN_VALUES = "what was read and never written (if it was there at first, say so: --initial)"


@dataclass(frozen=True, slots=True)
class Options:
    """The settings of an analysis: the models to check, and how to interpret the history."""

    models: Sequence[str] = ("strict-serializable",)
    """The consistency models that are promised."""
    anomalies: Sequence[str] = ("G0",)
    """Anomalies that are forbidden in addition to those that the models forbid."""
    cycle_search_timeout: int = 1000
    """The approximate time limit, in milliseconds, of the cycle search in each strongly connected
    component."""
    initial: Any = None
    """The initial value of the registers or lists. See `checkers.elle._initial_values`."""
    unwritten_reads: bool = False
    """Assume, as Elle does, that a client outside the history wrote register values that are only read."""


@dataclass(frozen=True)
class Analysis:
    """The result of checking a history of transactions for isolation anomalies.

    For each anomaly that was found, `cases` has a few examples and `counts` has the total number.
    """

    workload: Workload
    options: Options
    transactions: Transactions
    forbidden: frozenset[str]
    cases: dict[str, list[cases.AnomalyCase]]
    counts: dict[str, int]
    unsure: tuple[str, ...] = ()
    """The forbidden anomalies that were neither found nor ruled out, because the search timed out."""
    doubts: tuple[str, ...] = ()
    """The reasons why some model could not be decided."""
    nothing: str = ""
    """The reason why the history has nothing to check, or ""."""
    details: dict[str, Any] = field(default_factory=dict)
    first_conflict: AnomalyCase | None = None
    """The earliest pair of incompatible reads. Those in `cases` have the longest read, which may be late."""

    @property
    def forbidden_anomalies_found(self) -> list[str]:
        """The forbidden anomalies that were found, most severe first."""
        return [name for name in self.cases if name in self.forbidden]

    @property
    def valid(self) -> Validity:
        if self.forbidden_anomalies_found:
            return "invalid"
        return "unknown" if self.nothing or self.unsure or self.doubts else "valid"

    def to_verdict(self, checker: str = "transactions") -> Verdict:
        shown = [case for name in self.forbidden_anomalies_found for case in self.cases[name]]
        shown.sort(key=lambda case: len(case.summary))  # the simplest first
        one_of_each = list({case.type: case for case in reversed(shown)}.values())[::-1]
        rest = [case for case in shown if case not in one_of_each]
        examples = (one_of_each + rest)[: max(EVIDENCE_MAX, len(one_of_each))]
        first = self.first_conflict
        if first and first.type in self.forbidden and all(one.summary != first.summary for one in examples):
            # It comes last, because the order of the evidence decides between equally serious failures.
            examples = [*examples[: max(EVIDENCE_MAX - 1, len(one_of_each))], first]
        ruled_out, also = consistency.find_ruled_out_models(self.cases)
        undecided = [*self.doubts, *(f"the search for {name} was cut short" for name in self.unsure)]
        return Verdict(
            checker=checker,
            valid=self.valid,
            summary=self._build_summary(ruled_out),
            evidence=[case.to_evidence() for case in examples],
            doubts=[Evidence(kind="gave-up", summary=f"Not decided: {reason}.") for reason in undecided],
            details={
                "workload": self.workload,
                "consistency models": list(self.options.models),
                "transactions": len(self.transactions),
                "anomalies": {name: self.counts[name] for name in self.cases},
                "not": ruled_out,
                "also not": also,
                **self.details,
                **(
                    {"provided": self._describe_assumptions()}
                    if self.valid == "valid" and self._describe_assumptions()
                    else {}
                ),
            },
        )

    def _build_summary(self, ruled_out: list[str]) -> str:
        promised = ", ".join(self.options.models) or ", ".join(self.options.anomalies)
        count = len(self.transactions)
        if self.valid == "invalid":
            found = ", ".join(
                name + (f" ({self.counts[name]})" if self.counts[name] > 1 else "")
                for name in self.forbidden_anomalies_found
            )
            weaker = [name for name in ruled_out if name not in self.options.models]
            beside = f"; it is not even {' or '.join(weaker)}" if weaker else ""
            return f"Not {promised}: {found} among {count} {inflect('transaction', count)}{beside}."
        if self.nothing:
            lacks = (
                f", unless a client outside the history wrote {_UNWRITTEN_VALUES}"
                if "garbage-read" in self.cases
                else ""
            )
            return f"There is nothing to judge: {self.nothing}{lacks}."
        if self.doubts:
            return (
                f"Not decided whether {promised} holds for {count} "
                f"{inflect('transaction', count)}: {'; '.join(self.doubts)}."
            )
        if self.unsure:
            names = ", ".join(self.unsure)
            return f"Not decided: the search for {names} was cut short (--cycle-search-timeout)."
        beside = f" ({', '.join(self.cases)} found, which is allowed)" if self.cases else ""
        provided = f", {self._describe_assumptions()}" if self._describe_assumptions() else ""
        return (
            f"No anomaly that {promised} forbids among {count} "
            f"{inflect('transaction', count)}{beside}{provided}."
        )

    def _describe_assumptions(self) -> str:
        """Return the assumptions on which a `valid` verdict depends, or ""."""
        provided = []
        first = self.transactions.initial if self.options.initial is INFER_INITIAL else {}
        if first:
            keys, name = self.transactions.keys, self.transactions.decode_value
            held = [f"{keys[key]} = {name(value)}" for key, value in list(first.items())[:3]]
            more = ", ..." if len(first) > 3 else ""
            provided.append(f"if what was read and never written was there at first: {', '.join(held)}{more}")
        if "garbage-read" in self.cases:
            provided.append(f"if a client outside the history wrote {_UNWRITTEN_VALUES}")
        return "; ".join(provided)


def analyse_transactions(
    model_checker_class: type[BaseConsistencyModelChecker],
    transactions: Transactions,
    workload: Workload,
    options: Options,
) -> Analysis:
    """Check the transactions against the consistency models in `options`, and return the anomalies found.

    First look for dependency cycles, and for anomalies that need no cycle, such as aborted reads. If none of
    those is forbidden, run the check that is specific to each model. `model_checker_class` is the class that
    implements the model-specific checks.
    """
    from splitbrain.checkers.elle import cases
    from splitbrain.checkers.elle._findings import NAMES
    from splitbrain.checkers.elle.lists import ListAppendHistory

    forbidden = consistency.find_forbidden_anomalies(options.models, options.anomalies)
    validate_workload(transactions, workload)
    complete = not options.unwritten_reads or "garbage-read" in options.anomalies
    # Without any model, nothing permits a stale read of the initial value.
    transactions = apply_initial_values(
        transactions, workload, options.initial, complete=complete and bool(options.models)
    )
    if workload == "rw-register" and not complete:
        forbidden.discard("garbage-read")
    history = find_dependencies(transactions, workload, _should_infer_write_order(options, len(transactions)))
    found = cases.build_non_cycle_cases(transactions, history.findings)
    counts = {name: int(count) for name, count in zip(NAMES, history.findings.counts, strict=True) if count}
    circles = _find_cycles(history, forbidden, options.cycle_search_timeout)
    for name, number, shown in circles.found:
        counts[name] = counts.get(name, 0) + number
        found.setdefault(name, []).extend(shown)
    doubts: list[str] = []
    unsure = forbidden.intersection(circles.unsure)
    if not forbidden.intersection(found):
        decisions = model_checker_class(history, {*found, *unsure}, circles.highest, circles.explained)
        models = dict.fromkeys(map(consistency.canonicalize_model_name, options.models))
        if (
            not history.dependency_count
        ):  # without dependencies, a transaction can still violate a session guarantee
            models = {model: None for model in models if rules.RULES[model].method == "guarantee"}
        for model in models:
            decided = decisions.check_model(model)
            counts |= dict.fromkeys(decided.anomalies, 1)  # a lower bound
            found |= decided.anomalies
            if decided.doubt:
                doubts.append(decided.doubt)
            elif rules.RULES[model].method == "order":
                unsure -= consistency.find_forbidden_anomalies(
                    [model]
                )  # an order exists, so these anomalies are ruled out
        together = decisions.check_guarantees_together(models)
        counts |= dict.fromkeys(together.anomalies, 1)
        found |= together.anomalies
        forbidden |= together.anomalies.keys()
        doubts += [together.doubt] if together.doubt else []
    conflict = None
    if "incompatible-order" in found and isinstance(history, ListAppendHistory):
        conflict = history.find_first_incompatible_reads()
    return Analysis(
        workload=workload,
        options=options,
        transactions=transactions,
        forbidden=frozenset(forbidden),
        cases=found,
        first_conflict=cases.build_incompatible_reads_case(transactions, *conflict) if conflict else None,
        counts=counts,
        unsure=tuple(sorted(unsure)),
        doubts=tuple(dict.fromkeys(doubts)),
        nothing=_explain_why_nothing_to_check(transactions, history.dependency_count),
        details=circles.details,
    )


def _should_infer_write_order(options: Options, transaction_count: int) -> bool:
    """Return whether to infer the order of register writes in a history of `transaction_count` transactions.

    The result is True for every short history. For a long history, it is True only if the models or anomalies
    in `options` cannot be checked without that order.
    """
    from splitbrain.checkers.elle import cycles, orders

    methods = {rules.RULES[consistency.canonicalize_model_name(name)].method for name in options.models}
    return (
        transaction_count <= orders.TRANSACTIONS_MAX
        or not methods.isdisjoint(("order", "other models"))
        or not consistency.find_forbidden_anomalies((), options.anomalies).isdisjoint(
            cycles.list_anomalies_needing_write_order()
        )
    )


class _CycleAnomalyReport(NamedTuple):
    """The result of the search for dependency cycles."""

    found: list[tuple[str, int, list[cases.AnomalyCase]]]
    """Each anomaly's name, count and examples."""
    unsure: list[str]
    """The anomalies that were neither found nor ruled out."""
    highest: int
    """The highest level of order (none, process or real time) that was searched."""
    explained: bool
    """Whether an order of the transactions explains the history at every level that was searched."""
    details: dict[str, Any]


def _find_cycles(
    history: HistoryWithDependencies, forbidden: Collection[str], timeout_ms: int
) -> _CycleAnomalyReport:
    from splitbrain.checkers.elle import cases, cycles

    found: list[tuple[str, int, list[cases.AnomalyCase]]] = []
    unsure: list[str] = []
    details: dict[str, Any] = {}
    highest = find_graph_level_for_anomalies(forbidden)
    if _has_serial_execution(history):
        return _CycleAnomalyReport(found, unsure, highest, True, details)
    suspicion = history.narrow_to_cycle_candidates(highest)
    suspect, lowest = suspicion or (history, highest + 1)
    known: dict[int, dict[str, int]] = {}
    for level in range(lowest, highest + 1):
        cyclic = cycles.find_cycles(
            suspect.build_dependency_graph(level), level, timeout_ms, suspect.inferred_effort, known
        )
        unsure += cyclic.unsure
        found += [
            (cycle.type, 1, [cases.build_cycle_case(suspect.make_edge_explainer(), cycle)])
            for cycle in cyclic.cycles
        ]
        found += [
            (name, 1, [cases.build_cyclic_component_case(suspect.transactions, name, members)])
            for name, members in cyclic.proven.items()
        ]
        details |= {"components": cyclic.components, "largest component": cyclic.largest}
    if history.unfinished or suspect.unfinished:
        unsure += [name for name in cycles.list_anomalies_needing_write_order() if name not in unsure]
    return _CycleAnomalyReport(found, unsure, highest, suspicion is None and history.explained, details)


def _has_serial_execution(history: HistoryWithDependencies) -> bool:
    """Return whether a quick search proves the history valid, which saves inferring the order of writes."""
    if history.explained:
        return False
    from splitbrain.checkers.elle import _serial_order, registers

    return (
        isinstance(history, registers.RwRegisterHistory)
        and history.infers
        and len(history.transactions) >= _serial_order.TRANSACTIONS_MIN
        and _serial_order.find_serial_order(history) is not None
    )


def _explain_why_nothing_to_check(transactions: Transactions, edges: int) -> str:
    if not len(transactions):
        return "no client did anything"
    if not (transactions.outcome == OK).any():
        return f"none of {len(transactions)} {inflect('transaction', len(transactions))} succeeded"
    return "" if edges else "no transaction has anything to do with another"
