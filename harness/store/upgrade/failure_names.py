"""Translates between keys and the English names that failures had up to release 0.4.0.

Old files and generated tests hold those names, and `--json` still prints them as `symptoms`. The words here
are those of the old releases, so they stay as they are when a title is reworded.

Some names covered several of today's keys, as "Ledger broken" did every anomaly of one checker. Such a name
matches each failure that would have had it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache

from msgspec.structs import replace

from splitbrain.harness.records import failure_kinds as kinds
from splitbrain.harness.records.run import FAILED, ProblemRecord, Results
from splitbrain.harness.store.failures import (
    Failure,
    identify_anomaly,
    identify_online_anomaly,
    list_all_failures,
    list_problem_failures,
)
from splitbrain.harness.support.secrecy import hide_recent_secrets
from splitbrain.harness.verdict import NEVER_RETURNED, NEVER_SEEN_AGAIN, Verdict

_STALE_KEYS = (kinds.STALE_READ, "stale-update")
_SHARED_NAMES = {
    "The stream has vanished": "stream:vanished",
    "Acknowledged writes were lost": "linearizable:lost-write linearizable:lost-update set-full:lost "
    "balances stream:lost counter:lost convergence:lost",
    "Replicas have diverged": "replicas stream:divergent",
    "Replicas did not converge": "set-full:diverged counter:diverged convergence:diverged",
    "Reads show what nobody wrote": "set-full:unexpected convergence:unexpected sessions:read-from-nowhere "
    "linearizable:read-from-nowhere linearizable:read-of-a-failed-write",
    "Transactions are not isolated as promised": "transactions",
    "Elements of the set are there twice": "set-full:duplicated",
    "Stale reads": "linearizable:stale-read set-full:stale staleness:stale-read",
    "Not linearizable": "linearizable",
    "Elements of the set are wrong": "set-full",
}
"""The checkers and kinds of evidence that had each name. The first one gives the translation."""
_NAMES_BY_SOURCE = {one: name for name, sources in _SHARED_NAMES.items() for one in sources.split()}
_BY_ONLINE_KIND = {one.partition(":")[2]: name for one, name in _NAMES_BY_SOURCE.items() if ":" in one}

_PATTERNS = {
    kinds.CRASH: "An agent crashed: {}",
    kinds.NOT_RECOVERED: "Did not recover",
    "assertion": "The assertion “{}” failed",
    "failed-test": "The test {} failed",
    "forbidden-log": "A log matches “{}”",
    "missing-ids": "The check “{}” failed: missing IDs",
    "repeated-ids": "The check “{}” failed: repeated IDs",
    "refused-ids": "The check “{}” failed: refused IDs",
    "not-empty": "The check “{}” failed: not empty",
    # These are newer, but their names must tell the checks apart too.
    "deleted-ids": "The check “{}” failed: deleted IDs are not gone",
    "replicas-differ": "The check “{}” failed: replicas differ",
}
_KEYS_BY_TITLE = {row.title: key for key, row in kinds.KINDS.items()}


@lru_cache(4096)
def translate_name(name: str, has_failed: bool = True) -> str:
    """Return the most likely key for a stored name. A key, and "", are returned unchanged.

    `has_failed` is false if the name says why a run had no verdict.
    """
    if not name or kinds.is_key(name):
        return name
    if name.endswith(kinds.ALLOWED_SUFFIX):
        return translate_name(name.removesuffix(kinds.ALLOWED_SUFFIX)) + kinds.ALLOWED_SUFFIX
    if name in _SHARED_NAMES:
        checker, _, kind = _SHARED_NAMES[name].split()[0].partition(":")
        return kinds.join_key(*identify_anomaly(checker, kind))
    for kind, pattern in _PATTERNS.items():
        if found := re.fullmatch(pattern.replace("{}", "(.*)"), name, re.DOTALL):
            return kinds.join_key(kind, "".join(found.groups()).strip())
    if name in _KEYS_BY_TITLE:
        return _KEYS_BY_TITLE[name]
    if not has_failed:
        return kinds.join_key(kinds.NO_VERDICT, name)
    if found := re.fullmatch("(.+?) broken(?:: (.*))?", name):
        return kinds.join_key(*identify_anomaly(found[1].lower(), kinds.slugify(found[2] or "")))
    if name == "Missing":  # the only anomaly of a built-in online checker that had a name of its own
        return kinds.join_key(*identify_online_anomaly(name))
    return kinds.join_key("broken-invariant", name)


def is_former_crash_name(name: str) -> bool:
    """Return whether only a run with `crash_names.add_former_names` can match a stored name."""
    return not kinds.is_key(name) and kinds.get_kind(translate_name(name)) == kinds.CRASH


def _guess_former_name(key: str) -> str:
    """Return the most likely name that release 0.4.0 had for a key, if the failure itself is not at hand."""
    kind, _, subject = key.partition(":")
    if kind in _PATTERNS:
        return _PATTERNS[kind].format(subject)
    if kind == "broken-invariant":
        return subject
    sources = key, *kinds.get_row(key).sources.split()[:1], kind
    return next(filter(None, map(_NAMES_BY_SOURCE.get, sources)), kinds.format_title(key))


def list_former_names(failure: Failure) -> list[str]:
    """Return the name that release 0.4.0 has for a failure, and any other under which it reported it."""
    source, details = failure.source, failure.evidence.details if failure.evidence else {}
    error = source.error if failure.kind == kinds.CRASH and isinstance(source, ProblemRecord) else None
    if error is not None:
        names = filter(None, (error.name, error.start_line_name, error.previous_name))
        return [_guess_former_name(kinds.join_key(kinds.CRASH, name)) for name in names]
    if failure.kind in _PATTERNS or source is None:
        return [_guess_former_name(failure.key)]
    if not isinstance(source, Verdict):
        name = (source.detail or "a broken invariant").partition(", ")[0]
        return [_BY_ONLINE_KIND.get(kinds.slugify(name), kinds.capitalize(name))]
    kind = str(details.get("kind", ""))
    shared = _NAMES_BY_SOURCE.get(f"{source.checker}:{kinds.slugify(kind)}") or _NAMES_BY_SOURCE.get(
        source.checker
    )
    name = shared or ": ".join(filter(None, (f"{kinds.capitalize(source.checker)} broken", kind)))
    if NEVER_SEEN_AGAIN in details:
        return [name, _guess_former_name(kinds.LOST_WRITE)]
    return [name, "Stale reads"] if NEVER_RETURNED in details else [name]


def map_symptom_names(failures: Iterable[Failure]) -> dict[str, list[str]]:
    """Map the keys of these failures to their `list_former_names`."""
    names: dict[str, list[str]] = {}
    for one in failures:
        names[one.key] = [*dict.fromkeys([*names.get(one.key, ()), *list_former_names(one)])]
    return names


def get_symptom_name(names: Mapping[str, Sequence[str]], key: str) -> str:
    """Return the name that `--json` has for a key, given the `map_symptom_names` of its run."""
    return (names.get(key) or [_guess_former_name(key)])[0]


def _map_former_crash_keys(results: Results) -> dict[str, str]:
    """Map the keys that the run's crashes had under the naming rules of earlier releases to today's."""

    def get_key(problem: ProblemRecord) -> str:
        return list_problem_failures(problem)[0].key

    keys = {}
    for one in results.problems:
        if one.kind == "crash" and one.error is not None:
            keys[get_key(replace(one, error=None))] = get_key(one)
            if one.error.former_name:
                keys[kinds.join_key(kinds.CRASH, one.error.former_name)] = get_key(one)
    keys |= dict(list_renamed_crashes(results))
    return {old: new for old, new in keys.items() if old == new or old not in keys.values()}


def list_renamed_crashes(results: Results) -> list[tuple[str, str]]:
    """Return the old key and today's of each crash that was named after a start's line or a library."""
    return [
        (kinds.join_key(kinds.CRASH, one.error.start_line_name), list_problem_failures(one)[0].key)
        for one in results.problems
        if one.kind == "crash" and one.error is not None and one.error.start_line_name
    ]


def list_renamed_keys(results: Results) -> list[tuple[str, str]]:
    """Return the old key and today's of each failure of the run that an earlier release had another key for.

    Up to 0.7.0, a write was lost if no client read it again, even without a read after the recovery.
    """
    keys = list_renamed_crashes(results)
    reads = [one for one in list_all_failures(results) if one.key in _STALE_KEYS and one.evidence]
    for key in sorted({one.key for one in reads}):
        if all(one.evidence and NEVER_SEEN_AGAIN in one.evidence.details for one in reads if one.key == key):
            keys.append((kinds.LOST_WRITE, key))
    return keys


def list_matching_keys(results: Results, name: str) -> list[str]:
    """Return the keys that a stored key, name or title may mean in this run, the most likely first."""
    if name.endswith(kinds.ALLOWED_SUFFIX):
        keys = list_matching_keys(results, name.removesuffix(kinds.ALLOWED_SUFFIX))
        return [key + kinds.ALLOWED_SUFFIX for key in keys]
    if not name or kinds.is_key(name):
        return [*(new for old, new in list_renamed_keys(results) if old == name), name]
    # Release 0.4.0 left a secret in a crash's name if it looked like a word.
    names = name, re.sub(r" \S*\(hidden\)\S*", "", hide_recent_secrets(name)).rstrip(" .,:;")
    failures = sorted(list_all_failures(results), key=lambda one: one.rank)
    keys = [one.key for one in failures if {one.title, *list_former_names(one)}.intersection(names)]
    crashes = _map_former_crash_keys(results)
    keys += [crashes[key] for key in map(translate_name, names) if key in crashes]
    return keys or [translate_name(name, results.outcome in FAILED or results.outcome == "allowed")]
