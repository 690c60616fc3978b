"""Converts the timestamps of a file to nanoseconds.

Rules
-----
1. A number, also in a string, has the unit in its field's name (`time_ms`). Without one, whole numbers are
   nanoseconds, as in Jepsen. If any has a fraction they are all seconds, or the largest unit that fits.
2. Dates follow ISO 8601, down to nanoseconds, and count from the earliest. So do times of day, unless they
   seem to cross midnight.
3. A file uses one kind: numbers, dates with a zone, dates without one, or times of day.
4. Null, an empty string, and -1 among times that are not negative, mean that there is no time.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from itertools import pairwise
from operator import itemgetter
from typing import Any

from splitbrain.harness.history import BrokenHistory
from splitbrain.harness.history.records import format_truncated_repr

ROUNDED_BY_SPREADSHEET = re.compile(r"[1-9](?:[.,][0-9]{1,5})?[eE]\+(?:0[89]|[12][0-9])")
"""How a spreadsheet saves a long number, such as 1.72899E+12."""

_INT64_MAX = 2**63 - 1
_HALF_DAY_NS = 12 * 3600 * 10**9
_NUMBER = re.compile(r"[+-]?(?:[0-9]{1,40}(?:\.[0-9]{0,40})?|\.[0-9]{1,40})(?:[eE][+-]?[0-9]{1,2})?")
_DECIMAL_COMMA = re.compile(r"-?[0-9]{1,40},[0-9]{1,40}")
_THOUSANDS = re.compile(r"-?[1-9][0-9]{0,2}(?:,[0-9]{3})+")
_THOUSANDS_POINT = re.compile(r"[1-9][0-9]{0,2}\.[0-9]{3}")
_BELOW_THOUSAND = re.compile(r"-1|[0-9]{1,3}")
_DATE = re.compile(
    r"""(?:(?P<day>[0-9]{4}[-/][0-9]{2}[-/][0-9]{2}|[0-9]{8})[T\ _])?
        (?P<clock>[0-9]{1,2}:[0-9]{2}(?::[0-9]{2})?|[0-9]{6})(?:[.,](?P<fraction>[0-9]{1,40}))?
        \ ?(?P<zone>Z|UTC|GMT|[+-][0-9]{2}(?::?[0-9]{2})?)?
        # What Go and Java append to the offset: the zone's name, and the monotonic clock.
        (?:(?<=[0-9])(?:\ (?P<name>[A-Z]{3,5})|\ [+-][0-9]{2,4}|\[[\w/+-]+\]))?(?:\ m=[+-][0-9.]+)?""",
    re.VERBOSE | re.IGNORECASE,
)
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_UNITS = {10**9: "seconds", 10**6: "milliseconds", 10**3: "microseconds", 1: "nanoseconds"}


def get_unit_name(unit_ns: int) -> str:
    return _UNITS[unit_ns]


def to_nanoseconds(
    column: Sequence[Any], unit_ns: int | None, make_error: Callable[[int, str], BrokenHistory]
) -> tuple[list[int | None], str | None]:
    """Convert a file's timestamps to non-negative nanoseconds.

    `unit_ns` is the unit of numeric times, if known. Return the times, and the name of the unit if it had to
    be guessed. For an invalid time, raise the error that `make_error(position, reason)` builds.
    """
    times: list[Any] = list(column)
    types = set(map(type, times)) - {type(None)}
    if not types <= {int}:
        if _parse_timestamps(times, make_error) != "a number":
            return _shift_times_to_start_at_zero(times, make_error, always_shift=True), None
        types = set(map(type, times))
    known = [time for time in times if time is not None]
    if not known:
        return times, None
    if min(known) == -1 and not any(-1 < time < 0 for time in known):
        times = [None if time == -1 else time for time in times]
    assumed = None
    if unit_ns is None and any(time % 1 for time in known if types != {int} and abs(time) <= _INT64_MAX):
        largest = max(map(abs, known))
        unit_ns = next((unit for unit in _UNITS if largest * unit <= _INT64_MAX), 1)
        assumed = _UNITS[unit_ns]
    if types != {int} or unit_ns not in (None, 1):
        times = [None if time is None else round(time * (unit_ns or 1)) for time in times]
    return _shift_times_to_start_at_zero(times, make_error, always_shift=False), assumed


def _parse_timestamps(times: list[Any], make_error: Callable[[int, str], BrokenHistory]) -> str:
    """Replace each timestamp in `times` by a number, in place. Dates become nanoseconds.

    Return a description of the timestamps' format, such as "a number" or "a date with a zone". For an invalid
    timestamp or a mix of formats, raise the error that `make_error(position, reason)` builds.
    """
    _reject_ambiguous_decimal_points(times, make_error)
    commas = [time for time in times if isinstance(time, str) and _DECIMAL_COMMA.fullmatch(time)]
    has_decimal_comma = not all(map(_THOUSANDS.fullmatch, commas))
    first = None
    for at, time in enumerate(times):
        if isinstance(time, str):
            time = time.strip()
            if has_decimal_comma and _DECIMAL_COMMA.fullmatch(time):
                time = time.replace(",", ".")
        if time is None or time in ("", "null", "nil"):
            times[at] = None
            continue
        try:
            kind, times[at] = _parse_timestamp(time)
        except (ValueError, OverflowError):
            why = "use a number without separators, or a date such as 2026-01-31T12:00:00.5Z"
            raise make_error(
                at, f"the time {format_truncated_repr(time)} is ambiguous or no time: {why}"
            ) from None
        first = first or kind
        if kind != first:
            raise make_error(
                at,
                f"the time {format_truncated_repr(time)} is {kind}, but the first is {first}: use one kind",
            )
    if first and first.startswith("a time of day"):
        _reject_times_crossing_midnight(times, make_error)
    return first or "a number"


def _reject_times_crossing_midnight(
    times: Sequence[int | None], make_error: Callable[[int, str], BrokenHistory]
) -> None:
    """Raise BrokenHistory if times of day seem to cross midnight, because sorting would put the next day
    first.

    A jump of more than 12 hours is taken as such a crossing.
    """
    known = [(at, time) for at, time in enumerate(times) if time is not None]
    for (_, before), (at, time) in pairwise(known):
        if before - time > _HALF_DAY_NS:
            why = "add the dates, or pass --ignore-field=time if the lines are in order"
            raise make_error(at, f"the time of day goes back by over 12 hours, as it does at midnight: {why}")
    # The lines may be sorted by their text, or be grouped by client.
    for (_, before), (at, time) in pairwise(sorted(known, key=itemgetter(1))):
        if time - before > _HALF_DAY_NS:
            why = "add the dates, as in 2026-01-31T23:59:59"
            raise make_error(at, f"the times of day skip over 12 hours, as they do around midnight: {why}")


def _reject_ambiguous_decimal_points(
    times: Sequence[Any], make_error: Callable[[int, str], BrokenHistory]
) -> None:
    """Raise BrokenHistory if the order of the times depends on whether "." is a thousands separator.

    For example, "1.500" may be before or after "900".
    """
    smallest: tuple[float, int] | None = None
    largest_whole = -1
    for at, time in enumerate(times):
        text = time.strip() if isinstance(time, str) else None
        if time is None or text in ("", "null", "nil"):
            continue
        if text is not None and _THOUSANDS_POINT.fullmatch(text):
            smallest = min(smallest or (math.inf, at), (float(text), at))
        elif text is not None and _BELOW_THOUSAND.fullmatch(text):
            largest_whole = max(largest_whole, int(text))
        else:
            return  # with grouped thousands, no time would have another form
    if smallest is not None and smallest[0] <= largest_whole:
        why = "write times without thousands separators, or all with the same number of decimals"
        time = format_truncated_repr(times[smallest[1]])
        raise make_error(smallest[1], f"the time {time} is ambiguous beside {largest_whole}: {why}")


def _parse_timestamp(time: Any) -> tuple[str, int | Decimal]:
    """Parse one timestamp. Return its format, such as "a number" or "a date with a zone", and its value.

    Raises ValueError, OverflowError.
    """
    if type(time) is int:
        return "a number", time
    if type(time) is float and math.isfinite(time):
        return "a number", Decimal(repr(time))
    if not isinstance(time, str):
        raise ValueError(time)
    if _NUMBER.fullmatch(time):
        return "a number", int(time) if time.isdecimal() else Decimal(time)
    match = _DATE.fullmatch(time)
    if match is None:
        raise ValueError(time)
    day, clock, zone = (match["day"] or "1970-01-01").replace("/", "-"), match["clock"], match["zone"]
    if match["fraction"] and clock.count(":") == 1:  # minutes and seconds, as spreadsheets shorten it
        raise ValueError(time)
    offset = zone if zone and zone[0] in "+-" else "Z"
    moment = datetime.fromisoformat(f"{day}T{'0' * (clock[1] == ':')}{clock}{offset}")
    seconds = (moment - _EPOCH) // timedelta(seconds=1)
    kind = ("a date" if match["day"] else "a time of day") + (" with a zone" if zone else " without a zone")
    if match["name"] and not zone:  # CET and CEST differ, but a name does not determine its offset
        kind = kind.replace("without a zone", f"in {match['name'].upper()}, without an offset")
    return kind, seconds * 10**9 + int((match["fraction"] or "")[:9].ljust(9, "0"))


def _shift_times_to_start_at_zero(
    times: list[int | None], make_error: Callable[[int, str], BrokenHistory], *, always_shift: bool
) -> list[int | None]:
    """Return the times, shifted so that the earliest is 0 if `always_shift` is true or any time is negative.

    Raises BrokenHistory if a time does not fit into 64 bits.
    """
    known = [time for time in times if time is not None]
    earliest, latest = min(known, default=0), max(known, default=0)
    origin = earliest if always_shift or earliest < 0 else 0
    if latest - origin > _INT64_MAX or (not always_shift and earliest < -_INT64_MAX):
        extreme = latest if latest > -earliest else earliest
        raise make_error(times.index(extreme), "the time does not fit into 64 bits of nanoseconds")
    return [None if time is None else time - origin for time in times] if origin else times
