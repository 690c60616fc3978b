"""The one table of the kinds of failure: their keys, titles and severity.

A key is `KIND` or `KIND:SUBJECT`. Keys are stored and written by users, so they never change; titles may.
docs/reference/results.md lists them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

LOST_WRITE = "lost-write"
STALE_READ = "stale-read"
DIVERGED = "diverged"
CRASH = "crash"
NOT_RECOVERED = "not-recovered"
NOT_SET_UP = "not-set-up"
LACKS_EVIDENCE = "lacks-evidence"
NO_VERDICT = "no-verdict"

ALLOWED_SUFFIX = " (allowed)"
"""What follows the key in a script or scenario whose anomaly the promise allows."""

_UNLISTED = "*"
_KEY = re.compile(r"([\w-]+)(:\S.*)?", re.DOTALL)


class FailureKind(NamedTuple):
    """One row of the table."""

    title: str
    """`{}` stands for the subject. Without it, a subject follows in parentheses."""
    sources: str = ""
    """The `CHECKER:EVIDENCE-KIND` pairs that have this key. Any other pair is a key itself."""
    is_lasting: bool = False
    """Whether the stored data is damaged, which explains later wrong responses."""
    is_family: bool = False
    """Whether one bug usually shows with several subjects in one run."""


KINDS: Mapping[str, FailureKind] = {
    "stream:vanished": FailureKind("The stream has vanished", is_lasting=True),
    LOST_WRITE: FailureKind(
        "Acknowledged writes were lost",
        "linearizable:lost-write set-full:lost set:lost balances balances:lost stream:lost counter:lost "
        "offsets:lost-message lifecycle:lost convergence:lost delivery:lost kafka:lost-message",
        is_lasting=True,
    ),
    "missing-ids": FailureKind("The check “{}” failed: missing IDs", "invariant:missing"),
    "deleted-ids": FailureKind("The check “{}” failed: deleted IDs are not gone", "invariant:deleted"),
    "replicas-differ": FailureKind("The check “{}” failed: replicas differ", "invariant:replicas-differ"),
    DIVERGED: FailureKind(
        "Replicas have diverged", "replicas replicas:diverged stream:divergent", is_lasting=True
    ),
    "not-converged": FailureKind(
        "Replicas did not converge",
        "set-full:diverged counter:diverged convergence:diverged",
        is_lasting=True,
    ),
    "stream:misplaced": FailureKind("An acknowledged offset holds another message"),
    "lifecycle:resurrected": FailureKind("Deleted data came back"),
    "lifecycle:reverted": FailureKind("An acknowledged update was undone"),
    "lifecycle:decreasing": FailureKind("A sequence number went backwards"),
    "lost-update": FailureKind(
        "Two conflicting updates both succeeded", "linearizable:lost-update", is_lasting=True
    ),
    "stale-update": FailureKind(
        "A compare-and-set succeeded on an overwritten value", "linearizable:stale-update"
    ),
    "revisions:shared-revision": FailureKind("Two writes got the same revision"),
    "revisions:repeated-write": FailureKind("A write was applied twice"),
    "revisions:decreasing-revision": FailureKind("The revision went backwards"),
    "revisions:wrong-state": FailureKind("A read does not match its revision"),
    "unwritten-value": FailureKind(
        "A read returned a value that was never written",
        "linearizable:read-from-nowhere sessions:read-from-nowhere convergence:unexpected "
        "set-full:unexpected set:unexpected",
    ),
    "rejected-write": FailureKind("A rejected write took effect", "linearizable:read-of-a-failed-write"),
    "duplicate-element": FailureKind("A read shows an element twice", "set-full:duplicated"),
    "stream:duplicated": FailureKind("Messages were stored twice"),
    "stream:reordered": FailureKind("Messages were stored out of order"),
    "delivery:duplicated": FailureKind("Elements were delivered twice"),
    "repeated-ids": FailureKind("The check “{}” failed: repeated IDs", "invariant:repeated"),
    "refused-ids": FailureKind("The check “{}” failed: refused IDs", "invariant:refused"),
    "not-empty": FailureKind("The check “{}” failed: not empty", "invariant:not-empty"),
    "unique-ids:decreasing": FailureKind("Identifiers went backwards"),
    "unique-ids": FailureKind("Identifiers were handed out twice"),
    "bank": FailureKind("Money appeared or vanished"),
    "locks": FailureKind("Locks are not exclusive"),
    "leases:early-expiry": FailureKind("A lease expired although it was kept alive"),
    "transactions": FailureKind("Transactions are not isolated as promised", is_family=True),
    "counter": FailureKind("The counter is wrong", "counter:out-of-bounds"),
    "model": FailureKind("A response contradicts the model"),
    "assertion": FailureKind("The assertion “{}” failed", "assertions:failed-assertion"),
    "failed-test": FailureKind("The test {} failed", "script:failed-assertion"),
    "broken-invariant": FailureKind("Broken invariant: {}"),
    "forbidden-log": FailureKind("A node logged a forbidden line: {}"),
    _UNLISTED: FailureKind(""),
    "sessions:version-numbers": FailureKind("Version numbers contradict the values"),
    "revisions:missed-event": FailureKind("A watch missed an event"),
    "revisions:partial-revision": FailureKind("A watch missed part of a revision"),
    "revisions:duplicate-event": FailureKind("A watch delivered an event twice"),
    "revisions:reordered-event": FailureKind("A watch delivered events out of order"),
    "revisions:unrequested-event": FailureKind("A watch delivered an event that it should not"),
    "revisions:early-progress": FailureKind("A watch reported progress ahead of its events"),
    "revisions:unrequested-progress": FailureKind("A watch reported progress from before its start"),
    STALE_READ: FailureKind(
        "Stale reads",
        "linearizable:stale-read revisions:stale-read staleness:stale-read set-full:stale set-full:missing",
    ),
    "linearizable": FailureKind("Not linearizable", "linearizable:no-order", is_family=True),
    "set-full": FailureKind("Elements of the set are wrong"),
    "delivery": FailureKind("Elements of the queue are wrong"),
    "offsets": FailureKind("Messages of the log are wrong"),
    "gossip": FailureKind("Membership is wrong"),
    "locks:lock-is-not-free": FailureKind("A lock stayed taken"),
    "cutoff": FailureKind("An isolated node kept serving", "cutoff:served-in-isolation"),
    "total-availability": FailureKind("Nodes did not serve", "total-availability:unserved"),
    CRASH: FailureKind("A node crashed: {}"),
    f"{NOT_RECOVERED}:unavailable": FailureKind("Did not serve during a fault"),
    f"{NOT_RECOVERED}:failed-request": FailureKind("Requests failed too soon in an outage"),
    f"{NOT_RECOVERED}:late-response": FailureKind("Requests got no response in time during an outage"),
    f"{NOT_RECOVERED}:lock-is-not-free": FailureKind("A lock stayed taken after the faults", is_family=True),
    NOT_RECOVERED: FailureKind("Did not recover", is_family=True),
    "harm:latency": FailureKind("Latency stayed high after a fault"),
    "harm:busy-loop": FailureKind("A node ran a busy loop"),
    "harm:leak": FailureKind("Threads or descriptors grew with each fault"),
    "harm:forced-stop": FailureKind("A graceful stop needed SIGKILL"),
    "harm": FailureKind("A fault did lasting harm"),
    # The rest are no failures of the system, but the reasons why a run has no verdict.
    NOT_SET_UP: FailureKind("The cluster did not come up"),
    LACKS_EVIDENCE: FailureKind("Too little evidence for a pass"),
    "no-verdict:crowded": FailureKind(
        "A time bound was missed while the processors were saturated, which says nothing of the system"
    ),
    "no-verdict:speed": FailureKind("A time bound was missed at a higher speed"),
    "no-verdict:clock": FailureKind("A time bound was missed after a clock was set back"),
    "no-verdict:switch": FailureKind("A time bound was missed while splitbrain's own switch was saturated"),
    "no-verdict:tracer": FailureKind("Go's runtime failed after a goroutine was held"),
    "no-verdict:client": FailureKind("The client program broke"),
    "no-verdict:store": FailureKind("The store could not be written"),
    "no-verdict:interrupted": FailureKind("The run was interrupted"),
    "no-verdict:recovery": FailureKind("The system did not recover in time"),
    "no-verdict:invariant: check did not run": FailureKind("A final check could not be made"),
    "no-verdict:invariant: not settled": FailureKind("The run ended before a check's result was final"),
    NO_VERDICT: FailureKind("{}"),
}
"""The row for a whole key, or else for its kind. The most severe comes first: permanent damage, then wrong
responses, then late ones."""

KINDS_BY_SOURCE: Mapping[str, str] = {one: kind for kind, row in KINDS.items() for one in row.sources.split()}
_RANKS = {name: rank for rank, name in enumerate(KINDS)}


def slugify(name: str) -> str:
    """Return a name as lower-case words joined by hyphens."""
    return "-".join(re.findall(r"\w+", name.lower()))


def capitalize(text: str) -> str:
    return text[:1].upper() + text[1:]


def is_key(text: str) -> bool:
    """Return whether a text has the form of a key, which no name of an earlier release has."""
    found = _KEY.fullmatch(text)
    return found is not None and found[1] == found[1].lower()


def join_key(kind: str, subject: str) -> str:
    return f"{kind}:{subject.strip()}" if subject.strip() else kind


def get_kind(key: str) -> str:
    return key.partition(":")[0]


def get_row(key: str) -> FailureKind:
    return KINDS[_find_entry(key)]


def is_same_family(key: str, other: str) -> bool:
    """Return whether two keys of one run are most likely the same bug."""
    return get_kind(key) == get_kind(other) and get_row(key).is_family


def get_rank(key: str) -> int:
    """Return a key's severity. The most severe key has the rank 0."""
    return _RANKS[_find_entry(key)]


def format_title(key: str) -> str:
    """Return the words that every output shows for a key, such as "Stale reads". Other text is unchanged."""
    if key.endswith(ALLOWED_SUFFIX):
        return format_title(key.removesuffix(ALLOWED_SUFFIX)) + ALLOWED_SUFFIX
    if not is_key(key):
        return key
    kind, _, subject = key.partition(":")
    title = get_row(key).title
    if not title:
        return capitalize(f"{subject.replace('-', ' ')} ({kind})" if subject else f"{kind} broken")
    if "{}" in title:
        return title.format(subject) if subject else title.format("").rstrip(": ")
    return title if key in KINDS else f"{title} ({subject})"


def _find_entry(key: str) -> str:
    return next((one for one in (key, get_kind(key)) if one in KINDS), _UNLISTED)
