"""The part of a system file that says what the system promises.

`loses` protects the writes from before its window, and those from after the fault. Some trials of a hunt
start their fault late enough to test that. A graceful stop that loses acknowledged writes gets a finding if
the program exits with a status, such as 0 or 143, and none if the signal ends it. Only the status 0 keeps
such a stop from counting as a crash.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

import msgspec

from splitbrain.harness.faults.survival import find_unknown_kind_error
from splitbrain.harness.records.availability import NO_ERRORS_FOR, ONE, RESPONDS_WITHIN, OutageBound
from splitbrain.harness.records.finding_rules import FindingRules, parse_finding_rules
from splitbrain.harness.records.log_patterns import LogPatterns, compile_patterns
from splitbrain.harness.support.durations import convert_to_seconds
from splitbrain.harness.systems import AvailabilityPromise, Exemption, Promise
from splitbrain.harness.systems.described.reading import (
    InvalidSystemFile,
    Reader,
)
from splitbrain.harness.systems.described.traffic import Traffic
from splitbrain.harness.workload_profile import find_profile

_FAULTS = ("crash", "power cut", "failover")
BOUNDS = ("failover", "recovery")
LOG_KEYS = ("fail", "ignore", "sidecars")
RECOVERY_SECONDS = 20.0
RECOVERY_LIMIT_SECONDS = 90.0
"""The longest wait if the file does not set `recovery`. Many systems reconnect or repair once a minute."""

_READ_PROMISES = {
    "linearizable": "a read sees all that was acknowledged before it began",
    "consistent-prefix": "a read may lag, but sees the changes in their order",
    "eventual": "all nodes agree soon after the last fault",
}


class GuaranteeKeys(msgspec.Struct):
    promises: list[str] | dict[str, Any] = []
    survives: list[str] | None = None
    failover: str | float = "4s"
    recovery: str | float | None = None
    available: dict[str, Any] | None = None
    assertions: bool = False
    logs: dict[str, Any] = {}
    findings: dict[str, Any] = {}


class _Available(msgspec.Struct, forbid_unknown_fields=True):
    without: str | list[str] | None = None
    within: str | float | None = None
    responds_within: str | float | dict[str, str | float] | None = None
    no_errors_for: str | float | dict[str, str | float] | None = None


class _Promise(msgspec.Struct, forbid_unknown_fields=True):
    model: str | None = None
    sentence: str | None = None
    staleness: str | float | None = None
    unless: Any = None
    loses: str | float | None = None
    lease: str | float | None = None


@dataclass(frozen=True, kw_only=True)
class Guarantees:
    promises: Mapping[str, Promise] = field(default_factory=dict)
    survives: Sequence[str] | None = None
    """The kinds of fault that the system is built for; None for all."""
    survives_by_service: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """What takes the place of `survives` for single services."""
    unless_by_service: Mapping[str, Sequence[Exemption]] = field(default_factory=dict)
    """What takes the place of each promise's `unless` for single services."""
    unconnected_services: Sequence[str] = ()
    available: AvailabilityPromise | None = None
    failover_seconds: float = 4.0
    recovery_seconds: float = RECOVERY_SECONDS
    recovery_limit_seconds: float | None = None
    """How long a system that has missed the default of `recovery` may take in all."""
    default_bounds: Sequence[str] = BOUNDS
    """The keys of the time bounds that the file does not set."""
    logs: LogPatterns | None = None
    findings: FindingRules = field(default_factory=FindingRules)


def read_guarantees(reader: Reader, traffic: Traffic) -> Guarantees:
    top, source = reader.read_top(GuaranteeKeys), os.path.basename(reader.file)
    implied = {"invariant": Promise(traffic.invariant.describe(), source=source)} if traffic.invariant else {}
    if traffic.lifecycle_requests:
        implied |= _read_promises(reader, ["lifecycle"], {})
    tables = {name: one for name, one in reader.content.get("service", {}).items() if isinstance(one, dict)}
    return Guarantees(
        survives=None if top.survives is None else _read_kinds(reader, top.survives, "survives"),
        survives_by_service={
            name: _read_kinds(reader, table["survives"], f"service.{name}.survives")
            for name, table in tables.items()
            if "survives" in table
        },
        unless_by_service={
            name: _read_exemptions(
                reader, reader.convert(keys, _Promise, f"service.{name}."), f"service.{name}"
            )
            for name, table in tables.items()
            if (keys := {key: table[key] for key in ("unless", "loses") if key in table})
        },
        unconnected_services=[*_list_unconnected_services(reader.content, tables)],
        default_bounds=[key for key in BOUNDS if key not in reader.content],
        promises=implied | _read_promises(reader, top.promises, implied),
        available=None if top.available is None else _read_availability(reader, top.available),
        failover_seconds=reader.read_seconds(top.failover, "failover"),
        recovery_seconds=RECOVERY_SECONDS
        if top.recovery is None
        else reader.read_seconds(top.recovery, "recovery"),
        recovery_limit_seconds=RECOVERY_LIMIT_SECONDS if top.recovery is None else None,
        logs=_read_log_patterns(reader, top.logs) if top.logs else None,
        findings=_read_finding_rules(reader, top.findings),
    )


def _read_availability(reader: Reader, table: Mapping[str, Any]) -> AvailabilityPromise:
    given = reader.convert(table, _Available, "available.")
    without = [given.without] if isinstance(given.without, str) else [*dict.fromkeys(given.without or ())]
    bounds = [*_read_bounds(reader, given, without or [ONE])]
    if given.without is None and (given.within is not None or not bounds):
        example = 'as in without = ["one"]; [] promises no failover'
        raise reader.fail(
            "available", f"it needs the targets or services that may be down or cut off, {example}"
        )
    if given.within is None:
        if not {*without} <= {bound.without for bound in bounds}:
            raise reader.fail("available", 'it needs the time until the rest serves, as in within = "10s"')
        return AvailabilityPromise((), bounds=bounds)
    seconds = reader.read_seconds(given.within, "available.within")
    if not without:
        reader.warn("available.within", "it has no effect, because `without` is empty")
    return AvailabilityPromise(without, seconds, source="the value of `available.within`", bounds=bounds)


def _read_bounds(reader: Reader, given: _Available, without: Sequence[str]) -> Iterator[OutageBound]:
    """Yield a bound for each entry of `without`, or for each entry of the key's own table."""
    for key, value in ((RESPONDS_WITHIN, given.responds_within), (NO_ERRORS_FOR, given.no_errors_for)):
        if value is not None:
            for entry, time in (value if isinstance(value, dict) else dict.fromkeys(without, value)).items():
                yield OutageBound(key, entry, reader.read_seconds(time, f"available.{key}"))


def _read_kinds(reader: Reader, given: object, key: str) -> Sequence[str]:
    if not isinstance(given, list):
        raise reader.fail(key, 'must be a list of kinds of fault, as in ["partition", "kill"]')
    if error := find_unknown_kind_error(given):
        raise reader.fail(key, error)
    return given


def _read_promises(
    reader: Reader, given: list[str] | dict[str, Any], implied: Mapping[str, Promise]
) -> dict[str, Promise]:
    promises = {}
    for name, table in (given if isinstance(given, dict) else {name: {} for name in given}).items():
        one = reader.convert(
            {"model": table} if isinstance(table, str) else table, _Promise, f"promises.{name}."
        )
        staleness, is_implied = one.staleness, name in implied and not one.model
        promises[name] = Promise(
            one.sentence or (implied[name].sentence if is_implied else _describe_promise(name, one.model)),
            source=os.path.basename(reader.file),
            model=one.model,
            staleness=None
            if staleness is None
            else reader.read_seconds(staleness, f"promises.{name}.staleness"),
            unless=_read_exemptions(reader, one, f"promises.{name}"),
            lease=None if one.lease is None else _read_lease(reader, one.lease, name),
        )
    return promises


def _read_lease(reader: Reader, given: str | float, workload: str) -> float | Literal["none"]:
    key = f"promises.{workload}.lease"
    if find_profile(workload).guarantee != find_profile("lock").guarantee:
        raise reader.fail(key, "only the workloads lock and mutex have a lease")
    if given == "none":
        return "none"
    if (seconds := convert_to_seconds(given)) is None:
        raise reader.fail(key, f'must be a time like "30s", or "none" if locks never expire, not {given!r}')
    return seconds


def _read_exemptions(reader: Reader, promise: _Promise, key: str) -> tuple[Exemption, ...]:
    if promise.unless is None:
        if promise.loses is not None:
            raise reader.fail(
                f"{key}.loses", 'it needs the fault that loses the writes, as in unless = "crash"'
            )
        return ()
    if promise.unless not in _FAULTS:
        raise reader.fail(
            f"{key}.unless",
            f'must be "crash", "power cut" or "failover", not {promise.unless!r}. "failover" covers '
            "partitions and pauses, and `survives` leaves a kind of fault out",
        )
    seconds = None if promise.loses is None else reader.read_seconds(promise.loses, f"{key}.loses")
    return (Exemption(promise.unless, window_seconds=seconds),)


def _list_unconnected_services(content: Mapping[str, Any], tables: Mapping[str, Any]) -> Iterator[str]:
    """Yield the services that name no other one, and that nothing else in the file names."""

    def is_named(name: str, part: object) -> bool:
        if isinstance(part, dict | list):
            return any(is_named(name, one) for one in (part.values() if isinstance(part, dict) else part))
        return re.search(rf"(?<![a-z\d_]){re.escape(name)}(?![a-z_])", str(part), re.IGNORECASE) is not None

    for name, table in tables.items():
        others = {other: one for other, one in tables.items() if other != name}
        if not (
            is_named(name, {**content, "service": others}) or any(is_named(one, table) for one in others)
        ):
            yield name


def _describe_promise(workload: str, model: str | None) -> str:
    """Return a promise in words that the program's authors understand, with the model that selects it."""
    named = model or f"the default of `promises.{workload}.model`"
    profile = find_profile(workload)
    if not profile.guarantee:
        return f"The workload {workload} holds under {named}"
    if profile.reads_may_lag and (reads := _READ_PROMISES.get(model or "linearizable")):
        return f"{profile.guarantee}, and {reads}. That is the workload {workload} under {named}"
    return f"{profile.guarantee}. That is the workload {workload} under {named}"


def _read_finding_rules(reader: Reader, table: Mapping[str, object]) -> FindingRules:
    reader.check_keys(table, FindingRules._fields, "findings.")
    fail, ignore = table.get("fail", ()), table.get("ignore", ())
    try:
        return parse_finding_rules(fail, ignore, ("findings.fail", "findings.ignore"))
    except ValueError as error:
        raise InvalidSystemFile(f"{reader.file}: {error}") from error


def _read_log_patterns(reader: Reader, table: Mapping[str, object]) -> LogPatterns:
    reader.check_keys(table, LOG_KEYS, "logs.")
    try:
        fail, ignore, sidecars = (compile_patterns(table.get(key, ()), f"logs.{key}") for key in LOG_KEYS)
    except ValueError as error:
        raise InvalidSystemFile(f"{reader.file}: {error}") from error
    return LogPatterns(fail=fail, ignore=ignore, sidecars=sidecars)
