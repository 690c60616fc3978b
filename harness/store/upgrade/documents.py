"""Turns a stored JSON document into today's format, and refuses a newer one.

The version is read before the rest, which a newer release may have changed in any way. A document of today's
format is returned as it is. So is a damaged one, because its decoder says best what is wrong with it.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.faults.operations import is_fault_start, parse_fault_name
from splitbrain.harness.faults.replayed import name_fault
from splitbrain.harness.file_patterns import classify_file
from splitbrain.harness.records import formats
from splitbrain.harness.records.failure_kinds import CRASH, NOT_RECOVERED, get_kind
from splitbrain.harness.records.run import FAILED, Results
from splitbrain.harness.records.spec import UNKNOWN_ORIGIN
from splitbrain.harness.store import ownership, paths
from splitbrain.harness.store.errors import NewerFormat, StoreError
from splitbrain.harness.store.upgrade import messages
from splitbrain.harness.store.upgrade.bug_names import NEW_BUG_NAMES
from splitbrain.harness.store.upgrade.declarations import add_declarations
from splitbrain.harness.store.upgrade.failure_names import list_matching_keys, translate_name
from splitbrain.harness.store.upgrade.summaries import follow_crashes

_Fields = dict[str, Any]

_UNDECODABLE = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)
_DAMAGED = (*_UNDECODABLE, AttributeError, LookupError, TypeError, ValueError)
_BUG = re.compile(rb'bug(?:=|":\s*")(\w+)')
_TODAYS_SUMMARY = b'{"format":%d,' % formats.DIGEST


class _Versions(msgspec.Struct):
    format: int = 1
    history_format: int = 1
    trace_format: int = 1
    version: Any = formats.SCENARIO
    """A scenario's format, which one that was written by hand may omit."""


def upgrade(kind: str, document: bytes, place: Path) -> bytes:
    """Return the document in today's format. Raises NewerFormat, which names `place`.

    `kind` is the usual name of the file, such as "test.json". A file without a version is returned unchanged.
    """
    if kind == "runs.jsonl":
        return b"\n".join(
            line if line.startswith(_TODAYS_SUMMARY) else _upgrade_document(kind, line, place)
            for line in follow_crashes(document.split(b"\n"))
        )
    if kind == "image.json":
        return _upgrade_image(document, place)
    return _upgrade_document(kind, document, place) if kind in formats.NEWEST else document


def reject_newer_format(kind: str, version: int, place: Path) -> None:
    """Raise NewerFormat if a newer release wrote this version. A file that is not JSON needs only this."""
    if version > formats.NEWEST[kind]:
        raise NewerFormat(place, version, formats.NEWEST[kind])


def check_directory_formats(directory: Path) -> None:
    """Raise NewerFormat if the directory of a run or a night has a file that a newer release wrote."""
    for name in ("test.json", "verdicts.json", "night.json", "repeats.json", "setup.json"):
        _read_version(name, _read_bytes(directory / name), directory / name)
    _read_version("night.json", _read_bytes(public := directory / ownership.PUBLIC_NIGHT), public)


def check_store_formats(root: Path) -> None:
    """Raise NewerFormat if a newer release wrote any of the store's runs, nights or lines of runs.jsonl."""
    summaries = ownership.find_run_summaries(root)
    if not summaries.exists() and ownership.is_own_file(root / "index.html"):
        summaries = root / "runs.jsonl"  # a newer release may have changed it beyond recognition
    for line in _read_bytes(summaries).splitlines():
        _read_version("runs.jsonl", line, summaries)
    for inner in (root, *ownership.list_inner_stores(root)):
        for directory in (*ownership.list_nights(inner), *ownership.iter_runs(inner)):
            check_directory_formats(directory)


def _read_bytes(path: Path) -> bytes:
    with suppress(OSError, StoreError):
        return paths.require_safe_path(path).read_bytes()
    return b""


def _read_version(kind: str, document: bytes, place: Path) -> int:
    """Return the document's version, or 0 if it is damaged. Raises NewerFormat."""
    try:
        found = msgspec.json.decode(document, type=_Versions)
        version = msgspec.convert(found.version, int) if kind == "scenario.json" else found.format
    except _UNDECODABLE:
        return 0
    reject_newer_format(kind, version, place)
    if kind == "test.json":
        reject_newer_format("history.jsonl", found.history_format, place.parent / "history.jsonl")
        reject_newer_format("protocol.jsonl", found.trace_format, place.parent / "protocol.jsonl")
    return version


def _upgrade_document(kind: str, document: bytes, place: Path) -> bytes:
    version, newest = _read_version(kind, document, place), formats.NEWEST[kind]
    has_old_bug = kind in _KINDS_WITH_BUGS and any(
        name.decode() in NEW_BUG_NAMES for name in _BUG.findall(document)
    )
    if version > 0 and (version < newest or has_old_bug):
        with suppress(*_DAMAGED):
            fields = msgspec.json.decode(document)
            if kind in _STEPS:
                _STEPS[kind](fields, version)
            if kind != "scenario.json":  # repeats.json knows a scenario by a digest that covers its version
                fields["format"] = newest
            return msgspec.json.encode(fields)
    return document


def _upgrade_test(test: _Fields, version: int) -> None:
    _rename_bug(test)
    test.setdefault("history_format", 1)
    if version < 4 and test.get("judging"):  # `harness.first_format` completes format 1
        test["judging"] |= {"collects_evidence": version >= 3, "judges_convergence": False}
    if version < 8 and test.get("judging"):
        test["judging"]["judges_mismatches"] = False
    if version < 5:
        test["origin"] = test.get("origin") or UNKNOWN_ORIGIN
    if version < 6 and (promise := (test.get("said") or {}).get("promise")):
        broad = {"only_loses_writes": False, "covers_clean_stops": True}
        promise["unless"] = [broad | exemption for exemption in promise.get("unless", ())]
    if version < 8:
        add_declarations(test)


def _upgrade_scenario(scenario: _Fields, version: int) -> None:
    _rename_bug(scenario)
    if version < 8:
        scenario["origin"] = scenario.get("origin") or UNKNOWN_ORIGIN
        # The file does not say which faults missed. Without a failure, no repair is in question either.
        if scenario.get("failure") is None:
            starts = (fault for fault in scenario.get("faults", ()) if is_fault_start(fault[1]))
            names = {name_fault(parse_fault_name(f), next(iter(rest), None)) for _, f, *rest in starts}
            scenario["optional"] = scenario.get("optional") or sorted(names)


def _rename_bug(fields: _Fields) -> None:
    """Rename the bug of a run, a scenario, or an entry of a night. Other systems have their own bugs."""
    if fields.get("system", "proconsul") == "proconsul":
        if "bug" in fields:
            fields["bug"] = NEW_BUG_NAMES.get(fields["bug"], fields["bug"])
        for name in {"command", "options"}.intersection(fields):
            fields[name] = [*map(_rename_bug_in_option, fields[name])]


def _rename_bug_in_option(option: str) -> str:
    flag, _, name = option.partition("=")
    return f"--bug={NEW_BUG_NAMES[name]}" if flag == "--bug" and name in NEW_BUG_NAMES else option


def _upgrade_verdicts(results: _Fields, version: int) -> None:
    for problem in results["problems"]:
        if problem.get("code") is None:
            derived = messages.derive_problem_fields(problem["kind"], problem["message"])
            problem |= {name: problem.get(name) or value for name, value in derived.items()}
    for verdict in results["verdicts"]:
        for evidence in verdict.get("evidence", ()):
            messages.complete_evidence(evidence)
    if version < 4 and results.get("failures"):
        run = msgspec.convert(results, Results)
        _rename_failures(results["failures"], lambda name: list_matching_keys(run, name)[0])


def _upgrade_night(night: _Fields, version: int) -> None:
    if hunt := night.get("hunt"):
        systems = [one for one in hunt["options"] if one.startswith("--system=")]
        if systems in ([], ["--system=proconsul"]):
            _rename_bug(hunt)
    for entry in night["entries"]:
        _rename_bug(entry)
        if version < 3:
            messages.complete_entry(entry)
        if version < 5:
            entry["unfinished_causes"] = [*map(translate_name, entry.get("unfinished_causes", ()))]
            for run in entry.get("runs", ()):
                if run.get("trial"):
                    _upgrade_trial(run["trial"], run.get("outcome") in FAILED)


def _upgrade_trial(trial: _Fields, has_failed: bool) -> None:
    def find_key(name: str) -> str:
        return translate_name(name, has_failed)

    for name in {"symptoms", "workload_symptoms"}.intersection(trial):
        trial[name] = [*dict.fromkeys(map(find_key, trial[name]))]
    _rename_failures([*trial.get("failures", ()), trial.get("images") or {}], find_key)


def _rename_failures(failures: list[_Fields], find_key: Callable[[str], str]) -> None:
    for one in failures:
        one |= {name: find_key(one[name]) for name in ("symptom", "follows") if name in one}


def _upgrade_summary(run: _Fields, version: int) -> None:
    if version < 4:
        has_failed = run["outcome"] in FAILED
        run["symptoms"] = [*dict.fromkeys(translate_name(one, has_failed) for one in run.get("symptoms", ()))]
        run["causes"] = {translate_name(one, has_failed): text for one, text in run.get("causes", {}).items()}


def _upgrade_places(table: _Fields, version: int) -> None:
    """Keep one of the calls that differ only in a random name. Format 1 has a place for each."""
    if version < 2:
        table["places"] = {
            re.sub(r"\A(call:\S+ \S+ )(.*)", lambda found: found[1] + classify_file(found[2]), label): place
            for label, place in table["places"].items()
        }


def _upgrade_image(document: bytes, place: Path) -> bytes:
    with suppress(*_DAMAGED):
        header = msgspec.json.decode(document, type=dict[str, msgspec.Raw])
        header["record"] = msgspec.Raw(upgrade("test.json", bytes(header["record"]), place / "test.json"))
        # The writes of an image of 0.4.0 came after its final reads, so they cannot have caused wrong data.
        symptom = translate_name(msgspec.json.decode(header.get("symptom", b'""'), type=str))
        if get_kind(symptom) not in (CRASH, NOT_RECOVERED):
            header.pop("writes", None)
        return msgspec.json.encode(header)
    return document


_STEPS: dict[str, Callable[[_Fields, int], None]] = {
    "test.json": _upgrade_test,
    "verdicts.json": _upgrade_verdicts,
    "night.json": _upgrade_night,
    "runs.jsonl": _upgrade_summary,
    "scenario.json": _upgrade_scenario,
    "places.json": _upgrade_places,
}
"""What the defaults of today's records cannot supply. A step changes the fields of the given version."""
_KINDS_WITH_BUGS = ("test.json", "night.json", "scenario.json")
