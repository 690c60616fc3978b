"""Lays out the chart of a whole run, which overview.html draws without a script.

The chart has groups of lanes over one time axis. A lane divides the run into bins, and stacks the shares of a
few categories in each: how operations ended, or how the other members saw a member. Horizontal positions are
percentages, so the chart fits any width. Its size does not depend on the number of operations.

A store's chart shows each datacenter's leader, and the operations that ended at each node. Leaders come from
the simulator's trace or the nodes' logs, or else from what the system reported during faults. In the chart of
`gossip`, the views have converged when each lane has one colour.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby, pairwise
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.history import FAIL, INFO, OK, History
from splitbrain.harness.reading.report import charts, series
from splitbrain.harness.reading.report.fault_table import FaultRow
from splitbrain.harness.reading.report.findings import Finding
from splitbrain.harness.reading.report.formatting import format_outcome
from splitbrain.harness.reading.report.leader_sentences import PROMPT_SECONDS
from splitbrain.harness.reading.report.leaders import LeaderPeriod, Leaders
from splitbrain.harness.reading.report.member_views import MEMBERS, WAN_MEMBERS, PoolViews
from splitbrain.harness.reading.report.overview import Overview
from splitbrain.harness.reading.report.series import Category, ObservedStatusInterval
from splitbrain.harness.store.anomalies import list_deciding_problems, rank_anomalies
from splitbrain.harness.support.terminal import pluralize

Floats = NDArray[np.float64]

_LANES_MAX = 20
"""With more lanes than this, the nodes of each group share one."""
_FAULT_LANES_MAX = 3
_BINS_MIN, _BINS_MAX = 30, 240
_OPERATIONS_PER_BIN = 3


class Bar(NamedTuple):
    """A labelled period: a fault, or a node's time as the leader."""

    left: float
    width: float
    text: str
    title: str
    colour: str = ""
    fault: FaultRow | None = None


class Lane(NamedTuple):
    label: str
    areas: Mapping[Category, str]
    """The SVG path of each category that occurs, in a box of 100 by 100."""


class Group(NamedTuple):
    title: str
    lanes: Sequence[Lane]
    leaders: Sequence[Sequence[Bar]] = ()
    """The lanes of leaders. Nodes that lead at once have different ones."""


@dataclass(frozen=True, slots=True)
class OverviewChart:
    faults: Sequence[Sequence[Bar]]
    """The lanes of faults. Faults that overlap have different ones, as far as there is room."""
    groups: Sequence[Group]
    ticks: Mapping[str, float]
    caption: str
    failure: Lane | None = None
    """When the run's main failure showed."""

    @property
    def legend(self) -> list[Category]:
        lanes = [self.failure, *(lane for group in self.groups for lane in group.lanes)]
        return [*dict.fromkeys(one for lane in lanes if lane for one in lane.areas)]

    @property
    def lane_count(self) -> int:
        return sum(len(group.lanes) for group in self.groups)


def lay_out_chart(
    overview: Overview, pools: Sequence[PoolViews], finding: Finding | None = None
) -> OverviewChart | None:
    """Return the chart of a run, or None if no operation has ended. It marks the times of `finding`."""
    history = overview.run.history
    if history is None or not (history.operations.complete >= 0).any():
        return None
    seconds = max(series.get_duration_seconds(history), 1e-6)
    groups = _lay_out_views(pools, seconds) if _is_mainly_gossip(history) else []
    caption = (
        "The height of a colour is the share of the other members with that view. In a gap, none responded."
    )
    if not groups:
        groups = _lay_out_operations(
            overview, history, seconds, has_failed=finding is not None
        ) + _lay_out_answers(overview, history, seconds)
        caption = "Bars count the operations that ended. In a gap, clients waited or sent nothing."
        if not all(map(overview.leaders.has_elections, overview.leaders.periods)):
            caption += " The leader is known only during faults."
    elif overview.leaders.list_overlaps():
        groups += [
            Group(f"Leaders of {name}" if name else "Leaders", [], lanes)
            for name in overview.leaders.periods
            if (lanes := _lay_out_leaders(overview.leaders, name, seconds, with_deposed=False))
        ]
    power = 10.0 ** math.floor(math.log10(seconds / 8))
    step = next(step * power for step in (1, 2, 5, 10) if step * power >= seconds / 8.00001)
    ticks = {f"{at:g} s": round(100 * at / seconds, 2) for at in np.arange(0, seconds * 0.97, step).tolist()}
    faults = _lay_out_faults(overview.faults, seconds)
    if any(
        bar.left + bar.width > following.left + 0.1 for lane in faults for bar, following in pairwise(lane)
    ):
        caption += " Some faults cover others here."
    return OverviewChart(
        faults, groups, ticks, caption, _mark_failure(overview, pools, finding, seconds) if finding else None
    )


def _mark_failure(overview: Overview, pools: Sequence[PoolViews], finding: Finding, seconds: float) -> Lane:
    name, times = "when the affected operations completed", [op.time / 1e9 for op in finding.affected]
    if not times:
        times = _list_case_times(overview, finding)
        is_sample = finding.is_example or (len(times) > 1 and not finding.is_exit)
        name = "when the cited cases showed; there may be more" if is_sample else "when the failure showed"
    # A broken invariant comes after the last event of the history.
    counts = np.histogram(np.clip([finding.at, *times], 0, seconds), _BINS_MAX, (0, seconds))[0]
    category = Category(name, "var(--offence)")
    # A wrong view stays wrong until its observer reports another status.
    wrong = [
        replace(view, start=cited.start, status="wrong")
        for pool in pools
        for cited in pool.offending
        for view in pool.intervals
        if (view.observer, view.target) == (cited.observer, cited.target) and view.start <= cited.start
        if finding.at <= cited.start <= view.end
    ]
    lasting = _count_views(wrong, {"wrong": category}, seconds)[category]
    return _stack("failure", {category: lasting + counts}, 1)


def _list_case_times(overview: Overview, finding: Finding) -> list[float]:
    """Return when each recorded case of the finding's failure showed."""
    history, results = overview.run.history, overview.run.subject
    if history is None or results is None:
        return []
    if finding.is_exit:
        return [one.at for one in list_deciding_problems(results) if one.kind == "crash" and one.at]
    proofs = (one.evidence for one in rank_anomalies(results) if one.headline == finding.headline)
    last_events = {proof.accused or max(proof.operations, default=-1) for proof in proofs if proof}
    times = [history.ops[index].time / 1e9 for index in last_events if 0 <= index < len(history)]
    return times if times[1:] else []  # the finding itself has dated a single case


def _is_mainly_gossip(history: History) -> bool:
    codes = [code for code, f in enumerate(history.fs) if f in (MEMBERS, WAN_MEMBERS)]
    return bool(np.isin(history.operations.f, codes).mean() > 0.5)


def _lay_out_faults(rows: Sequence[FaultRow], seconds: float) -> list[list[Bar]]:
    lanes: list[list[Bar]] = [[] for _ in range(_FAULT_LANES_MAX)]
    ends = [-math.inf] * _FAULT_LANES_MAX
    for row in (row for row in rows if not row.has_missed):
        lane = next((lane for lane, end in enumerate(ends) if end <= row.start), ends.index(min(ends)))
        text, title = f"{row.number}. {row.label}", f"Fault {row.number}: {row.sentence}"
        lanes[lane].append(Bar(*_place(row.start, row.end, seconds), text, title, row.colour, row))
        ends[lane] = max(ends[lane], row.end)
    return [lane for lane in lanes if lane]


def _lay_out_operations(
    overview: Overview, history: History, seconds: float, *, has_failed: bool
) -> list[Group]:
    """Return a group for each datacenter, with its leaders and the operations that its nodes received."""
    operations, topology = history.operations, overview.topology
    # A request to a node that is cut off may succeed after the heal, and must not show during the fault.
    hosts, ended = history.node[operations.invoke], history.time[operations.complete] / 1e9
    codes = {history.nodes[code] or "clients": code for code in np.unique(hosts).tolist()}
    by_datacenter: defaultdict[str, list[str]] = defaultdict(list)
    for host in filter(codes.__contains__, dict.fromkeys([*overview.run.nodes, *codes])):
        by_datacenter[topology.find_datacenter(host)].append(host)
    lanes = {name: _assign_lanes(nodes, len(codes)) for name, nodes in by_datacenter.items()}
    per_lane = len(operations) // sum(map(len, lanes.values()))
    bins = min(max(per_lane // _OPERATIONS_PER_BIN, _BINS_MIN), _BINS_MAX)
    outcomes = {
        series.OUTCOMES[format_outcome(code)]: operations.outcome == code for code in (OK, FAIL, INFO)
    }

    def count(nodes: Sequence[str]) -> dict[Category, Floats]:
        is_here = np.isin(hosts, [codes[node] for node in nodes])
        return {
            category: np.histogram(ended[is_here & has_outcome], bins, (0, seconds))[0].astype(np.float64)
            for category, has_outcome in outcomes.items()
        }

    groups = []
    for name in sorted({*lanes, *overview.leaders.periods}, key=lambda name: (len(name), name)):
        counts = {label: count(nodes) for label, nodes in lanes.get(name, {}).items()}
        totals = np.array([sum(one.values()) for one in counts.values()])
        # A burst, such as the final reads, must not flatten the rest of the run.
        full = float(np.quantile(totals[totals > 0], 0.9)) if totals.any() else 1.0
        leaders = _lay_out_leaders(overview.leaders, name, seconds, with_deposed=has_failed)
        subject = "Leaders, and operations by node" if leaders else "Operations by node"
        title = f"Datacenter {name}: {subject.lower()}" if name else subject
        if name in overview.leaders.services:
            title = f"Leaders of {name}"
        groups.append(Group(title, [_stack(label, one, full) for label, one in counts.items()], leaders))
    return groups


def _lay_out_leaders(leaders: Leaders, group: str, seconds: float, *, with_deposed: bool) -> list[list[Bar]]:
    """Return the lanes of a group's leaders. `with_deposed` adds those that have missed their successor."""
    periods = leaders.periods.get(group, ())
    bars = [(one, one.node, "was the leader", "") for one in periods]
    bars += [(one, one.node, "led too", "var(--offence)") for one in leaders.rivals.get(group, ())]
    if with_deposed and leaders.has_elections(group):
        for one in periods:
            if one.end + PROMPT_SECONDS < (until := leaders.find_step_down(one)):
                late = LeaderPeriod(one.end, until, one.node)
                bars.append((late, f"{one.node}, deposed", "had a successor, but still led", "var(--muted)"))
    lanes: list[list[tuple[LeaderPeriod, Bar]]] = []
    for period, text, predicate, colour in bars:
        # A broken invariant comes after the last event of the history, and so may a rival's election.
        if period.end <= 0 or (period.start >= seconds and period in periods):
            continue
        bar = Bar(*_place(period.start, period.end, seconds), text, f"{period.node} {predicate}", colour)
        for lane in lanes:
            if all(period.end <= other.start or other.end <= period.start for other, _ in lane):
                lane.append((period, bar))
                break
        else:
            lanes.append([(period, bar)])
    return [[bar for _, bar in lane] for lane in lanes]


def _lay_out_views(pools: Sequence[PoolViews], seconds: float) -> list[Group]:
    """Return a group for each gossip pool, with a lane for how the others saw each member."""
    groups, total = [], sum(len(pool.members) for pool in pools)
    for pool in pools:
        lanes = []
        for label, members in _assign_lanes(pool.members, total).items():
            targets = set(members)
            views = [one for one in pool.intervals if one.target in targets and one.observer != one.target]
            if views:
                lanes.append(_stack(label, _count_views(views, series.STATUSES, seconds), 1))
        subject = "How the other members saw each member"
        if lanes:
            groups.append(Group(f"{pool.name}: {subject.lower()}" if pool.name else subject, lanes))
    return groups


def _lay_out_answers(overview: Overview, history: History, seconds: float) -> list[Group]:
    """Return a group that shows in which datacenter the clients found a service, if they looked for one."""
    answers = series.extract_datacenter_intervals(history)
    categories = charts.categorize_datacenters(answers)
    lanes = []
    for name, nodes in overview.topology.datacenters.items():
        if views := [one for one in answers if one.observer in nodes]:
            lanes.append(_stack(name or "clients", _count_views(views, categories, seconds), 1))
    return [Group("Where each datacenter's clients found the service", lanes)] if lanes else []


def _assign_lanes(nodes: Sequence[str], total: int) -> dict[str, Sequence[str]]:
    """Map the label of each of a group's lanes to its nodes. `total` counts the nodes of all groups."""
    return {node: [node] for node in nodes} if total <= _LANES_MAX else {pluralize(len(nodes), "node"): nodes}


def _count_views(
    views: Iterable[ObservedStatusInterval], categories: Mapping[str, Category], seconds: float
) -> dict[Category, Floats]:
    """Count the views of each category that touch each bin, so that the shortest view still shows."""
    counts = {category: np.zeros(_BINS_MAX) for category in (series.OTHER_STATUS, *categories.values())}
    for view in views:
        first, last = (min(int(at / seconds * _BINS_MAX), _BINS_MAX - 1) for at in (view.start, view.end))
        counts[categories.get(view.status, series.OTHER_STATUS)][first : last + 1] += 1
    return counts


def _stack(label: str, counts: Mapping[Category, Floats], full: float) -> Lane:
    """Stack the counts of each bin, the first category lowest. A total of `full` or more fills the lane."""
    scale = 100 / np.maximum(sum(counts.values()), full)
    bottom, areas = np.full(len(scale), 100.0), {}
    for category, values in counts.items():
        top = bottom - values * scale
        if values.any():
            areas[category] = _trace(top, bottom)
        bottom = top
    return Lane(label, areas)


def _trace(tops: Floats, bottoms: Floats) -> str:
    """Return an SVG path with a rectangle for each run of equal bins."""
    rectangles, left = [], 0.0
    for (top, bottom), run in groupby(zip(tops.round(1).tolist(), bottoms.round(1).tolist(), strict=True)):
        right = left + 100 * len(list(run)) / len(tops)
        if top < bottom:
            rectangles.append(f"M{left:.2f} {top:g}H{right:.2f}V{bottom:g}H{left:.2f}z")
        left = right
    return "".join(rectangles)


def _place(start: float, end: float, seconds: float) -> tuple[float, float]:
    """Return the left edge and the width of a period, as percentages of the run."""
    left, right = (100 * min(max(at / seconds, 0), 1) for at in (start, end))
    return round(left, 2), round(max(right - left, 0), 2)
