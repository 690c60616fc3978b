"""Says in plain words what a run's clients did, and what the system should have done."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import History, Op
from splitbrain.harness.report.formatting import pluralize
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.store.spec import IDLE

_TRANSACTIONS = (
    "run transactions that read lists (`r KEY`) and append unique numbers to them (`append KEY N`)"
)
_LOGS = "send unique messages to partitions, and poll them"
_LOCKS = "compete for a lock, hold it briefly, and release it"
_ACTIVITIES: Mapping[str, str] = {
    "register": "write unique numbers to a few keys, and read them",
    "set": "write numbers to new keys with one prefix (`add N`), and list all values under it (`read`)",
    "session": "write keys, and read their own and each other's writes",
    "watch": "write keys, while others wait for changes with blocking queries",
    "revisions": "write, read and compact keys, while others watch them",
    "lock": _LOCKS,
    "mutex": _LOCKS,
    "leases": "grant leases with keys, keep them alive for a while, and read which keys exist",
    "lifecycle": "create, fill, update, purge, delete and read objects, such as streams",
    "permissions": "change users, roles and permissions, while those users read and write",
    "append": _TRANSACTIONS,
    "inserts": _TRANSACTIONS,
    "wr": "run transactions that read keys (`r KEY`) and write unique numbers (`w KEY N`)",
    "bank": "transfer money between accounts in transactions, and read all balances",
    "queue": "enqueue unique numbers, and dequeue them",
    "stream": "publish unique numbers to one stream, which is read to its end on every node",
    "kafka": _LOGS,
    "kafka-groups": f"{_LOGS} as one consumer group",
    "kafka-txn": f"{_LOGS} in transactions",
    "counter": "add to one counter, and read it",
    "ids": "ask for unique IDs",
    "gossip": "ask each node for its list of members",
    "invariant": "send the application's requests, each with a new number as `{id}`",
}
"""What the clients of each workload do. The names of the operations describe the other workloads."""


def is_unsupported(completion: Op) -> bool:
    """Return whether a workload tried an operation that the client lacks. It never reached the system."""
    return completion.type == "fail" and completion.error_code == ErrorCode.UNSUPPORTED


def describe_load(test: TestRecord, results: Results, history: History | None = None) -> str:
    """Return the instruction to start the run's clients, or "" if it had none."""
    if test.workload == IDLE or not results.operations:
        return ""
    sent = Counter({name: sum(ends.values()) for name, ends in results.counts.items()})
    if history is not None:
        sent -= Counter(event.f for event in history.ops if is_unsupported(event))
    counts = ", ".join(f"{count:,} `{name}`" for name, count in sent.items())
    if test.workload == "invariant":  # its functions' names are the harness's
        counts = pluralize(sum(results.counts.get("submit", {}).values()), "request")
    reads = f" Reads use the mode `{test.reads}`." * (test.reads != "consistent")
    return (
        f"Run clients that {_ACTIVITIES.get(test.workload, 'send operations')}: "
        f"{test.concurrency} at a time, with up to {test.rate:g} operations a second in all, "
        f"and a timeout of {test.operation_timeout:g} s. This run sent {counts}.{reads}"
    )


def describe_expectation(test: TestRecord | None, results: Results) -> str:
    """Return the promise that the failure broke. A crash or an outage breaks none of the workload's."""
    if results.outcome == "crashed":
        return "A node does not exit by itself, and it starts again after it was stopped."
    if results.outcome == "no liveness":
        bound = test and test.said and max(test.said.recovery_bound, test.said.recovery_limit or 0)
        return (
            f"The system works again {f'within {bound:g} s ' if bound else ''}after the last fault has ended."
        )
    broken = {one.checker for one in results.verdicts if one.valid == "invalid"}
    if broken == {"replicas"}:
        return "After the last fault has ended, all replicas come to hold the same data."
    if broken == {"assertions"}:
        return "The system's own assertions hold."
    if not broken and any(one.code == "log-pattern" for one in results.problems):
        return "No node logs a line that the test forbids."
    if not broken and (rules := [one.detail for one in results.problems if one.code == "invariant"]):
        return f"The invariant “{rules[0]}” holds after every step."
    return test.promise if test else ""
