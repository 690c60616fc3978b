"""Converts the timestamps of log lines to seconds since the run began.

A node stamps its lines with its own wall clock, which a fault may have skewed. The history records each skew,
so it can be undone. After a jump, a timestamp can stand for two times. The earliest one that keeps the log in
order is chosen, and the line is marked as uncertain.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from itertools import pairwise
from typing import NamedTuple

from splitbrain.harness.faults.kinds import ClockRecord
from splitbrain.harness.faults.timeline import Fault

_MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_STAMP = (
    r"(?:(?P<year>\d{4})[-/](?P<month>\d\d)[-/](?P<day>\d\d)"
    rf"|(?P<redis_day>\d\d) (?P<redis_month>{'|'.join(_MONTHS)}) (?P<redis_year>\d{{4}})"
    r"|\b[IWEF](?P<glog_year>\d{4})?(?P<glog_month>\d\d)(?P<glog_day>\d\d))"
    r"[T ] ?(?P<hour>\d?\d):(?P<rest>\d\d:\d\d)(?:[.,](?P<fraction>\d{1,9}))?(?P<zone>Z|[+-]\d\d:?\d\d)?"
)
_AT_START = re.compile(r".{0,32}?" + _STAMP)
"""A timestamp after at most a short prefix, such as a process id. Later ones belong to the message."""
_IN_JSON = re.compile(r'"(?:ts|time|@?timestamp)": ?"' + _STAMP)

_NEAR_SECONDS = 600.0
"""A timestamp further than this outside the run is from another run, or in another time zone."""
_SLACK_SECONDS = 0.1
"""The error of a fault's recorded times, and of the order of a log's lines."""


class ClockSkewPeriod(NamedTuple):
    """A period of a run in which a node's wall clock had one skew.

    At the time `begin`, the clock was `offset` seconds ahead. It then gained `drift` seconds per second.
    """

    begin: float
    end: float
    offset: float = 0.0
    drift: float = 0.0


class LineTime(NamedTuple):
    seconds: float
    is_uncertain: bool


def list_skewed_periods(faults: Sequence[Fault], node: str) -> Iterator[ClockSkewPeriod]:
    """Yield the periods in which a clock fault made the node's wall clock wrong.

    A strobe fault, which flips the clock between two offsets, yields its period once for each offset. The
    skews of overlapping faults add up.
    """
    skews = [
        (fault.begin_ns / 1e9, math.inf if record.constant else fault.end_ns / 1e9, record.clocks[node])
        for fault in faults
        if isinstance(record := fault.record, ClockRecord) and record.clocks and node in record.clocks
    ]
    for begin, end in pairwise(sorted({at for since, until, _ in skews for at in (since, until)})):
        if active := [(since, skew) for since, until, skew in skews if since <= begin < until]:
            offset = sum(skew.offset + skew.drift * (begin - since) for since, skew in active)
            strobe = next((skew.strobe for _, skew in reversed(active) if skew.strobe), 0.0)
            for one in {offset, offset + strobe}:
                yield ClockSkewPeriod(begin, end, one, sum(skew.drift for _, skew in active))


class LogClock:
    """A converter from the timestamps in one node's log to seconds since the run began.

    The run began at the wall-clock time `began`, and lasted `seconds`. The converter corrects for the node's
    clock faults, which `skewed` lists.
    """

    def __init__(
        self, began: datetime | None, seconds: float, skewed: Sequence[ClockSkewPeriod] = ()
    ) -> None:
        self._began = began
        self._seconds = seconds
        edges = sorted({(one.begin, one.end) for one in skewed})
        ends = [-math.inf, *(end for _, end in edges)]
        begins = [*(begin for begin, _ in edges), math.inf]
        self._periods = [*skewed, *map(ClockSkewPeriod, ends, begins)]

    def compute_line_time(self, line: str, previous: float = -math.inf) -> LineTime | None:
        """Return the line's time, or None if it has none. `previous` is the time of the line before it."""
        match = _find_timestamp(line)
        if match is None:
            return None
        is_coarse = match["fraction"] is None
        slack = _SLACK_SECONDS + is_coarse
        for stamp in self._iter_timestamp_interpretations(match):
            if times := sorted(self._undo_skew(stamp, slack)):
                ordered = [one for one in times if one >= previous - slack] or times[-1:]
                at = ordered[0]
                if is_coarse and at < previous < at + 1:
                    at = previous
                return LineTime(round(at, 6), is_coarse or ordered[-1] - ordered[0] > _SLACK_SECONDS)
        return None

    def _iter_timestamp_interpretations(self, match: re.Match[str]) -> Iterator[float]:
        """Yield each time that the matched log timestamp could mean, in seconds since the run began.

        A timestamp with a time zone gives one time. A timestamp without a zone gives two, because it may be
        in the run's time zone or in UTC.
        """
        if self._began is not None and (moment := _parse_timestamp(match, self._began)):
            for zone in [moment.tzinfo] if moment.tzinfo else [self._began.tzinfo or UTC, UTC]:
                yield (moment.replace(tzinfo=zone) - self._began).total_seconds()

    def _undo_skew(self, stamp: float, slack: float) -> Iterator[float]:
        for begin, end, offset, drift in self._periods:
            if drift <= -1:  # the clock stood still
                continue
            at = begin + (stamp - offset - begin) / (1 + drift) if drift else stamp - offset
            if max(begin - slack, -_NEAR_SECONDS) <= at <= min(end + slack, self._seconds + _NEAR_SECONDS):
                yield at


def read_timestamp(line: str) -> datetime | None:
    """Return the line's timestamp as its node wrote it, or None. One without a zone is read as UTC."""
    moment = _parse_timestamp(match) if (match := _find_timestamp(line)) else None
    return moment and moment.replace(tzinfo=moment.tzinfo or UTC)


def _find_timestamp(line: str) -> re.Match[str] | None:
    return (_IN_JSON.search(line) if line.startswith("{") else None) or _AT_START.match(line)


def _parse_timestamp(match: re.Match[str], began: datetime | None = None) -> datetime | None:
    day = f"{match['year']}-{match['month']}-{match['day']}"
    if match["redis_year"]:
        day = f"{match['redis_year']}-{_MONTHS.index(match['redis_month']) + 1:02}-{match['redis_day']}"
    elif match["glog_month"]:  # klog writes no year, and a run may last into the next one
        year = began and began.year + (began.month == 12 and match["glog_month"] == "01")
        day = f"{match['glog_year'] or year}-{match['glog_month']}-{match['glog_day']}"
    clock = f"{match['hour']:0>2}:{match['rest']}.{match['fraction'] or 0}"
    try:
        return datetime.fromisoformat(f"{day}T{clock}{match['zone'] or ''}")
    except ValueError:
        return None
