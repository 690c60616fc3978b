"""Plans the trials that try each fault at each kind of request.

A fault on one request is over in a moment, and starting an application is slow. So one trial has many such
faults in a row, and no others.

An application gets these trials unless it has no request that a fault could hit. Any other system gets them
with `--nemesis=request`. Their delays last seconds, so a longer timeout needs a fault plan.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from itertools import cycle, islice
from random import Random

from splitbrain.harness.campaigns.hunt.draw import (
    TIME_LIMIT_SECONDS,
    Settings,
    draw_in_space,
    find_needed_seconds,
    fix_trial,
)
from splitbrain.harness.campaigns.hunt.experience import TrialStatistics
from splitbrain.harness.campaigns.hunt.places import PlaceSearch
from splitbrain.harness.campaigns.hunt.space import TrialSpace
from splitbrain.harness.campaigns.night.plan import PlanError, Trial
from splitbrain.harness.faults.kinds import REQUEST
from splitbrain.harness.faults.plan import FaultPlan, Place, PlannedFault, Trigger
from splitbrain.harness.faults.requests import CLIENT, KILL_CALLER, RequestPlace
from splitbrain.harness.reading.judge.cells import judge_cell
from splitbrain.harness.store.night import NightRecord
from splitbrain.nemesis.schedule import LEAD_IN

REQUESTS = "requests"
"""The name of such a trial's plan."""

_PHASES = (
    ("lose-response", 0.2, 0.4, 0.1),
    ("reset", 0.1, 0.4, 0.1),
    ("delay", 0.3, 1.5, 0.1),
    (KILL_CALLER, 0.4, 0.7, 0.5),
)
"""Each action with its share of a trial, its seconds, and those of the pause after it. Kills come last,
because the operations that they leave indeterminate could hide a doubled one."""
_STRETCHES = (1, 1, 2, 4)
"""Longer faults meet rarer requests, and outlast longer timeouts."""
_RETRY_MARGIN_SECONDS = 1.0
"""The time for a request to occur, and for the client to retry it and go on before the original arrives."""
_RETRY_TURNS = 30
"""Enough for each kind of request that a typical library sends."""


def has_fresh_requests(space: TrialSpace, places: PlaceSearch, record: NightRecord) -> bool:
    """Return whether a workload or a request still lacks its tries. A library's retries never have enough."""
    untried = {*space.workloads} - _count_trials(record).keys()
    return bool(space.client_timeout_seconds or untried) or places.has_fresh_requests(space.workloads)


def _count_trials(record: NightRecord) -> Counter[str]:
    return Counter(entry.workload for entry in record.entries if REQUESTS in entry.plan_names)


def _has_last_trial_missed(record: NightRecord, workload: str) -> bool:
    """Return whether no fault of the workload's latest trial met a request, as if its places were stale."""
    own = (entry for entry in reversed(record.entries) if entry.workload == workload and entry.trial_runs)
    return next((judge_cell(entry) == "missed" for entry in own if REQUESTS in entry.plan_names), False)


def draw_request_trial(
    places: PlaceSearch,
    record: NightRecord,
    space: TrialSpace,
    seed: int,
    settings: Settings,
    experience: TrialStatistics,
) -> Trial:
    """Draw a trial for the least tried requests of the workload that has had the fewest such trials."""
    random, seconds, counts = Random(f"{seed}/requests"), space.given.time_limit, _count_trials(record)
    workload = min(space.workloads, key=lambda name: (counts[name] + 1) / space.shares[name])
    if timeout := space.client_timeout_seconds:
        seconds = seconds or compute_retry_seconds(timeout)
        plan = build_retry_plan(seconds, timeout)
    else:
        seconds = seconds or max(TIME_LIMIT_SECONDS, find_needed_seconds(experience, workload))
        is_aimed = not _has_last_trial_missed(record, workload)
        plan = draw_request_plan(
            seconds,
            lambda action: places.list_due_requests(workload, action, random) if is_aimed else [],
            random,
            may_kill=space.may_kill_callers,
        )
    # The largest cluster has the nodes of all places.
    trial = draw_in_space(fix_trial(space, workload, space.largest, plan, seconds), seed, settings)
    trial.entry.plan_names = [REQUESTS]
    return trial


def draw_request_plan(
    seconds: float, list_due: Callable[[str], Sequence[str]], random: Random, *, may_kill: bool = True
) -> FaultPlan:
    """Return the plan for a main phase of `seconds`.

    `list_due` returns the places for an action, the least tried first. If there are none, the faults choose
    among the requests that they see.
    """
    faults, start = [], min(LEAD_IN, seconds / 4)
    phases = [phase for phase in _PHASES if may_kill or phase[0] != KILL_CALLER]
    room = (0.99 * seconds - start) / sum(share for _, share, _, _ in phases)
    for action, share, duration, pause in phases:
        due = list_due(action)
        every = min(share * room, (duration + pause) * (random.choice(_STRETCHES) if due else 1))
        times = round(share * room / every)
        every = share * room / times
        at = Place("request", "|".join(_share_among_links(due, times))) if due else None
        faults.append(
            PlannedFault(
                REQUEST.name,
                variants=(action,),
                trigger=Trigger(start=round(start, 3), is_start_movable=True, at=at),
                duration=round(every * duration / (duration + pause), 3),
                every=round(every, 3),
                times=times,
                is_optional=True,
            )
        )
        start += share * room
    return FaultPlan(tuple(faults))


def _share_among_links(due: Sequence[str], times: int) -> list[str]:
    """Return the places for `times` faults. The links take turns, and then the places of each.

    Otherwise a link with thirty kinds of request would leave nothing to one with a single kind.
    """
    links: dict[tuple[str, str], list[str]] = {}
    for text in due:
        links.setdefault(RequestPlace.parse(text).link, []).append(text)
    turns = cycle([cycle(texts) for texts in links.values()])
    return [*dict.fromkeys(map(next, islice(turns, times)))]


def compute_retry_seconds(timeout: float) -> float:
    """Return the length of a main phase for `build_retry_plan`."""
    return _RETRY_TURNS * (timeout + _RETRY_MARGIN_SECONDS)


def build_retry_plan(seconds: float, timeout: float) -> FaultPlan:
    """Return a plan that makes a client library retry, if it gives up on a request after `timeout` seconds.

    The faults take turns among the requests that they see. Learned places would mostly miss, because they
    name a node, and a library sends each request to the node that leads at the time.
    """
    faults, start = [], min(LEAD_IN, seconds / 4)
    room = 0.99 * seconds - start
    for action, share, duration in (
        ("delay", 0.9, timeout + _RETRY_MARGIN_SECONDS),
        ("lose-response", 0.1, 0.4),
    ):
        every = duration + 0.1
        if times := int(share * room / every):
            faults.append(
                PlannedFault(
                    REQUEST.name,
                    variants=(action,),
                    trigger=Trigger(
                        start=round(start, 3), is_start_movable=True, at=Place("request", f"* from {CLIENT}")
                    ),
                    duration=duration,
                    every=round(every, 3),
                    times=times,
                    is_optional=True,
                )
            )
        start += share * room
    if not faults:
        raise PlanError(f"--time-limit={seconds:g} leaves no room to delay a request for over {timeout:g} s")
    return FaultPlan(tuple(faults))
