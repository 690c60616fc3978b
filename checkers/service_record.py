"""The account of service as it is stored in the details of the verdict "service"."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal

import msgspec

from splitbrain.checkers._invariant.run import STOP_LOAD
from splitbrain.checkers.service_account import Attempts, Period, PeriodKind, Service, get_service_account
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Verdict

SERVICE = "service"
"""The name of the checker."""
PERIODS = "periods"
"""The key in `Verdict.details` that lists a `PeriodRecord` for each period but the changes."""
PERIODS_MAX = 200
"""How many periods are stored, besides the last one and the first that failed."""

_GROUPS_MAX = 20

RecoveryStatus = Literal["recovered", "failed", "not seen"]


class PeriodRecord(msgspec.Struct, kw_only=True, omit_defaults=True):
    """One period's service. Times are in seconds."""

    kind: PeriodKind
    at: float
    seconds: float
    faults: list[tuple[str, float, list[str]]] = []
    """The kind, the start and the nodes of each of `Period.faults`."""
    service: Service = Service()
    by_operation: dict[str, Service] = {}
    by_node: dict[str, Service] = {}
    recovery: RecoveryStatus | None = None
    """The judgement of a "recovery". It is "not seen" if the period ended too early to tell."""
    recovered: float | None = None
    """How long after the period's start all operations were served as before."""
    deadline: float | None = None
    """How long that was allowed to take."""


def select_requests(history: History) -> Attempts:
    """Return the attempts without an application's checks, which may go straight to its database."""
    attempts = get_service_account(history).attempts
    if "submit" not in history.fs and "probe" not in history.fs:
        return attempts
    return attempts.of_operations({*attempts.operations} - {"check", STOP_LOAD})


def record_period(requests: Attempts, period: Period) -> PeriodRecord:
    attempts = requests.between(period.begin_ns, period.end_ns)
    by_operation, by_node = (
        {
            name: groups[name].measure_watched(period.begin_ns, period.end_ns)
            for name in [*groups][:_GROUPS_MAX]
        }
        for groups in (attempts.group_by_operation(), attempts.group_by_node())
    )
    faults = period.faults[-_GROUPS_MAX:]
    return PeriodRecord(
        kind=period.kind,
        at=round(period.begin_ns / 1e9, 3),
        seconds=round(period.seconds, 3),
        faults=[(fault.kind, round(fault.begin_ns / 1e9, 3), sorted(fault.nodes)) for fault in faults],
        service=attempts.measure_watched(period.begin_ns, period.end_ns),
        by_operation=by_operation,
        by_node=by_node,
    )


def read_periods(verdicts: Iterable[Verdict]) -> list[PeriodRecord]:
    """Return the stored periods. The verdicts of release 0.5.0 and before have none."""
    stored = (one.details[PERIODS] for one in verdicts if one.checker == SERVICE and PERIODS in one.details)
    try:
        return msgspec.convert(next(stored, []), list[PeriodRecord])
    except msgspec.ValidationError:  # a user's checker may have the same name
        return []
