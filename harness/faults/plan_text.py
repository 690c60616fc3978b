"""The parser and the printer of fault plans. Options, records and commands hold a plan as one line:

    partition:leader[name=cut duration=10],kill:successor[during=cut at="log:saved snapshot"]

An item is a kind, words after colons, and keys in brackets. The keys are those of a plan's file, so
`read_faults` reads both. An item without brackets, and with at most one word, is a `FaultOption`.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from decimal import Decimal
from difflib import get_close_matches
from typing import Any, TypeVar

from splitbrain.harness.faults.kinds import KINDS, get_fault_kind
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.faults.names import suggest_kind
from splitbrain.harness.faults.plan import (
    ARMING_KINDS,
    TAKEOVER,
    FaultOption,
    FaultPlan,
    InvalidFault,
    Links,
    NemesisError,
    Place,
    PlannedFault,
    Trigger,
    is_role_or_position,
)
from splitbrain.harness.faults.plan_rules import check_faults, check_images
from splitbrain.harness.support.durations import convert_to_seconds

KEYS = (
    *("kind", "name", "target", "variant", "between", "from", "to"),
    *("start", "during", "after", "at", "seen_on", "timeout", "duration", "every", "times", "optional"),
    *("until", "min_duration", "by"),
)

_ALONE = ("none", "all", "swarm")
_QUOTED = r'"(?:[^"\\]|\\.)*+"'
_BARE = r"[\w.:+~#/-]++"
_PAIR = re.compile(rf"\s*+(\w++)=({_QUOTED}|{_BARE})")
_ITEM = re.compile(rf"([^,\[]*+)(?:\[((?:{_PAIR.pattern})*+)\s*+\]\s*+)?(?:,|\Z)")
_SECONDS_MAX = 1e9

T = TypeVar("T")


def parse_plan(
    nemesis: str, moment: str = "", interval: float | None = None, duration: float | None = None
) -> FaultPlan:
    """Parse `--nemesis`, `--moment`, `--interval` and `--fault-duration`. Raises NemesisError."""
    items = [*_split_items(nemesis)]
    shared = (parse_place(moment) if moment else None, interval, duration)
    images = None
    for position, (head, keys) in enumerate([*items]):
        if get_fault_kind(head.partition(":")[0]).follows_run:
            if images is not None:
                raise NemesisError(f"{CRASH_IMAGES.name} is named twice; without a variant, it has both")
            images = check_images(position, _parse_item(position, head, keys))
            del items[position]
    if alone := sorted({head for head, keys in items if head in _ALONE and keys is None}):
        if len(items) > 1:
            raise NemesisError(f"{nemesis}: {' and '.join(alone)} cannot be joined with others")
        return FaultPlan(
            (), "all" if "all" in alone else "swarm" if "swarm" in alone else "", *shared, images
        )
    unknown = [head for head, _ in items if head not in KINDS and ":" not in head]
    if unknown or not (items or images):
        raise NemesisError(
            f"no nemesis {', '.join(repr(one) + suggest_kind(one) for one in unknown or [nemesis])}; "
            f"there are none, {', '.join(KINDS)}, "
            "swarm and all, your own as module:Class (several: joined by commas), or a plan as FILE.toml"
        )
    faults = tuple(_parse_item(position, *item) for position, item in enumerate(items))
    check_faults(faults)
    return FaultPlan(faults, "", *shared, images)


def _parse_item(position: int, head: str, keys: Mapping[str, str] | None) -> PlannedFault:
    if keys is None and not _has_combined_words(head):
        return _parse_head(head, FaultOption)
    return _read_fault(position, {**(keys or {}), "kind": head})


def _has_combined_words(head: str) -> bool:
    """Return whether an item has several words that apply together, as in `membership:remove:leader`."""
    name, *words = head.split(":")
    if name not in KINDS or len(words) < 2:
        return False
    if sum("=" in word for word in words) > 1:
        return False  # parameters are joined by `+`, as the nemesis's error says
    # These nemeses split an option's word themselves, or take it as a name.
    return not (KINDS[name].reads_own_words or KINDS[name].has_adapter_variants)


def read_faults(tables: Sequence[Mapping[str, Any]]) -> FaultPlan:
    """Return the plan whose faults have these keys and values. Raises InvalidFault."""
    faults = tuple(_read_fault(position, table) for position, table in enumerate(tables))
    check_faults(faults)
    for position, fault in enumerate(faults):
        if get_fault_kind(fault.kind).follows_run:
            if faults[position + 1 :]:
                raise InvalidFault(position, "kind", "crash images follow the run; make this table the last")
            return FaultPlan(faults[:-1], images=check_images(position, fault))
    return FaultPlan(faults)


def parse_place(text: str, *, may_arm: bool = False) -> Place:
    """Parse `--moment`, such as "log+0.05:TEXT", or with `may_arm` a plan's `at`. Raises NemesisError."""
    found: Any = re.fullmatch(rf"({'|'.join(ARMING_KINDS)}):(.+)", text)
    if found and may_arm:
        return Place(found[1], found[2])
    found = re.fullmatch(r"(election|action|log)(?:\+(\d{1,3}(?:\.\d+)?))?(?::(.+))?", text, re.DOTALL)
    if found is None or (found[1] == "log") != bool(found[3]):
        raise NemesisError(
            f"no trigger {text!r}; there are election, action, and log:TEXT for a line in a log "
            "(with a delay: log+0.05:TEXT)"
        )
    return Place(found[1], found[3] or "", float(found[2] or 0))


def list_own_kinds(nemesis: str) -> list[str]:
    """Return each "module:Class" in a record's `nemesis`, which may also be a label such as "script"."""
    try:
        return parse_plan(nemesis).own_kinds
    except NemesisError:
        return []


def measure_time_limit(nemesis: str, time_limit: float, heal_ns: int | None) -> float:
    """Return a run's time limit, or how long its faults took if they went past it or had `until`."""
    is_measured = heal_ns and (heal_ns / 1e9 > time_limit + 1 or has_turns(nemesis))
    return (heal_ns or 0) // 1e9 + 2 if is_measured else time_limit


def has_turns(nemesis: str) -> bool:
    """Return whether a record's `nemesis`, which may also be a label, has faults with `until`."""
    try:
        return any(fault.until for fault in parse_plan(nemesis).faults)
    except NemesisError:
        return False


def format_plan(plan: FaultPlan) -> str:
    """Return the plan's value of `--nemesis`. Its `moment`, `interval` and `duration` are other options."""
    items = [plan.mixture] if plan.mixture else [*map(format_fault, plan.faults)]
    return ",".join([*items, format_fault(plan.images)] if plan.images else items) or "none"


def format_fault(fault: PlannedFault) -> str:
    if isinstance(fault, FaultOption):
        return ":".join((fault.kind, *fault.words))
    trigger, links = fault.trigger, fault.links or Links((), ())
    roles = fault.victims if all(map(is_role_or_position, fault.victims)) and not fault.is_custom else ()
    senders, receivers = "+".join(links.senders), "+".join(links.receivers)
    keys = {
        "name": fault.name,
        "target": "" if roles else "+".join(fault.victims),
        **({"from": senders, "to": receivers} if links.is_one_way else {}),
        "between": f"{senders}/{receivers}" if senders and not links.is_one_way else "",
        "during": trigger.during,
        "after": trigger.after,
        "start": ("~" if trigger.is_start_movable else "") + _format_number(trigger.start),
        "at": format_place(trigger.at) if trigger.at else "",
        "seen_on": "+".join(trigger.seen_on),
        "timeout": _format_number(trigger.timeout),
        "every": "~" * fault.is_irregular + _format_number(fault.every),
        "duration": _format_number(fault.duration),
        "until": fault.until,
        "min_duration": _format_number(fault.min_duration),
        "times": _format_number(fault.times),
        "by": _format_number(fault.by),
        "optional": "true" * fault.is_optional,
    }
    pairs = (f"{key}={v if re.fullmatch(_BARE, v) else json.dumps(v)}" for key, v in keys.items() if v)
    return f"{':'.join((fault.kind, *roles, *fault.variants))}[{' '.join(pairs)}]"


def format_place(place: Place) -> str:
    jitter = f"+{_format_number(place.jitter)}" if place.jitter else ""
    return place.event + jitter + (f":{place.text}" if place.text else "")


def _format_number(number: float | None) -> str:
    return "" if number is None else f"{Decimal(repr(number)).normalize():f}"


def _split_items(text: str) -> Iterator[tuple[str, dict[str, str] | None]]:
    """Yield each item's text before its brackets, and the keys in them, or None if it has no brackets."""
    offset = 0
    while offset < len(text):
        item = _ITEM.match(text, offset)
        pairs = _PAIR.findall(item[2] or "") if item else []
        try:
            keys = {key: json.loads(value) if value[0] == '"' else value for key, value in pairs}
        except ValueError:
            keys = {}
        if item is None or len(keys) < len(pairs) or "kind" in keys:
            raise NemesisError(
                f"cannot read the fault {text[offset:][:200]!r}; give each key once, and join a list with +, "
                'as in kill[target=n1+n2 at="log:a text"]'
            )
        offset = item.end()
        if item[1].strip() or item[2] is not None:
            yield item[1].strip(), None if item[2] is None else keys


def _parse_head(head: str, form: type[PlannedFault] = PlannedFault) -> PlannedFault:
    kind, *words = head.split(":", 1 if form is FaultOption else -1)
    if kind not in KINDS:  # a user's "module:Class", which victims may follow
        kind, words = ":".join(head.split(":")[:2]), head.split(":")[2:]
    victims = tuple(filter(is_role_or_position, words))
    return form(kind, victims, tuple(one for one in words if one not in victims))


def _read_fault(position: int, table: Mapping[str, Any]) -> PlannedFault:
    def read(key: str, convert: Callable[[Any], T]) -> T | None:
        try:
            return convert(table[key]) if key in table else None
        except NemesisError as error:
            raise InvalidFault(position, key, f"{key}: {error}") from None

    for key in table:
        if key not in KEYS:
            raise InvalidFault(position, key, _describe_unknown("key", key, KEYS))
    if (kind := read("kind", _read_kind)) is None:
        raise InvalidFault(position, "kind", f"a fault needs a kind; there are {', '.join(KINDS)}")
    variants = read("variant", _read_words) or ()
    if variants and _parse_head(kind).is_custom:
        raise InvalidFault(position, "variant", "your own nemesis has no variants; remove this key")
    head = _parse_head(":".join((kind, *variants)))
    links, ends = read("between", _read_links), (read("from", _read_group), read("to", _read_group))
    if ends[0] and ends[1] and not links:
        links = Links(ends[0], ends[1], is_one_way=True)
    elif any(ends):
        raise InvalidFault(position, "from" if ends[0] else "to", "give both `from` and `to`, or `between`")
    return PlannedFault(
        head.kind,
        head.victims + (read("target", _read_group) or ()),
        head.variants,
        links,
        read("name", _read_name) or "",
        Trigger(
            during=read("during", _read_name) or "",
            after=read("after", _read_name) or "",
            start=read("start", lambda v: _read_delay(v.removeprefix("~") if isinstance(v, str) else v)),
            is_start_movable=str(table.get("start")).startswith("~"),
            at=read("at", _read_place),
            seen_on=read("seen_on", _read_group) or (),
            timeout=read("timeout", _read_seconds),
        ),
        duration=read("duration", _read_seconds),
        every=read("every", lambda v: _read_seconds(v.removeprefix("~") if isinstance(v, str) else v)),
        is_irregular=str(table.get("every")).startswith("~"),
        times=read("times", _read_count),
        is_optional=bool(read("optional", _read_flag)),
        until=read("until", _read_end) or "",
        min_duration=read("min_duration", _read_seconds),
        by=read("by", _read_signed_seconds),
    )


def _describe_unknown(what: str, name: str, known: Sequence[str]) -> str:
    guess = "".join(f" (did you mean {one}?)" for one in get_close_matches(name.lower(), known, 1))
    return f"no {what} {name[:80]!r}{guess}; there are {', '.join(known)}"


def _read_kind(value: Any) -> str:
    if isinstance(value, str) and (value in KINDS or ":" in value):
        return _read_words(value)[0]
    raise NemesisError(
        f"no nemesis {str(value)[:80]!r}{suggest_kind(str(value))}; there are {', '.join(KINDS)}"
    )


def _read_name(value: Any) -> str:
    if isinstance(value, str) and re.fullmatch(r"[\w-]{1,80}", value):
        return value
    raise NemesisError(f'{value!r:.80} is not a name; use letters, digits and "-"')


def _read_end(value: Any) -> str:
    if value == TAKEOVER:
        return TAKEOVER
    raise NemesisError(f'expected "{TAKEOVER}", not {value!r:.80}; for a time, use the key `duration`')


def _read_words(value: Any) -> tuple[str, ...]:
    words = value if isinstance(value, list) else [value]
    if words and all(
        isinstance(one, str) and re.fullmatch(r"[^,\[\x00-\x1f]+", one.strip()) for one in words
    ):
        return tuple(word.strip() for word in words)
    raise NemesisError(f'expected a name, or a list such as ["a", "b"], not {value!r:.80}')


def _read_group(value: Any) -> tuple[str, ...]:
    return _read_words([member for word in _read_words(value) for member in word.split("+")])


def _read_links(value: Any) -> Links:
    ends = value.split("/") if isinstance(value, str) else value
    if isinstance(ends, list) and len(ends) == 2 and "/" not in str(ends):
        return Links(_read_group(ends[0]), _read_group(ends[1]))
    raise NemesisError('expected two nodes or groups, as in ["leader", ["n2", "n3"]]')


def _read_place(value: Any) -> Place:
    if isinstance(value, dict) and isinstance(value.get("log"), str) and value.keys() <= {"log", "jitter"}:
        value = format_place(Place("log", value["log"], _read_delay(value.get("jitter", 0))))
    if isinstance(value, str) and convert_to_seconds(value) is None:
        return parse_place(value, may_arm=True)
    raise NemesisError('expected "election", "action" or { log = "TEXT" }; for a time, use the key `start`')


def _read_delay(value: Any) -> float:
    return 0.0 if re.fullmatch(r"0(\.0+)?(m?s)?", str(value)) else _read_seconds(value)


def _read_seconds(value: Any) -> float:
    seconds = value if type(value) is float else convert_to_seconds(value) or math.nan
    if 0 < seconds < _SECONDS_MAX:
        return seconds
    raise NemesisError(f'expected a time above 0, such as "250ms", "10s" or "2min", not {value!r:.80}')


def _read_signed_seconds(value: Any) -> float:
    text = str(value)
    return -_read_seconds(text[1:]) if text.startswith("-") else _read_seconds(text.removeprefix("+"))


def _read_flag(value: Any) -> bool:
    if isinstance(value, bool) or value in ("true", "false"):
        return value in (True, "true")
    raise NemesisError(f"expected true or false, not {value!r:.80}")


def _read_count(value: Any) -> int:
    if re.fullmatch(r"[1-9]\d{0,8}", str(value)):
        return int(value)
    raise NemesisError(f"expected a whole number of at least 1, not {value!r:.80}")
