"""Invariants of query results as the replicated state changes.

A client seldom repeats a query right before and right after the one write that exposes a bug. So each server
evaluates its most recent queries again after every entry, as if clients were blocking on all of them.

Verifies
--------
- Changes Raise the Index: if an entry changes a query's result, the query's index rises.
- Changes Wake Queries: such an entry also wakes the watches of that query.
"""

from __future__ import annotations

from typing import Any

from splitbrain.impl.features import health, kv, sessions
from splitbrain.impl.features.acl import queries as acl
from splitbrain.impl.features.catalog import queries as catalog
from splitbrain.impl.features.query import rows
from splitbrain.impl.requests import Options
from splitbrain.impl.server.guard import FilteredQuery
from splitbrain.impl.simulation.shell.hooks import Observation, observe, observe_before
from splitbrain.impl.simulation.shell.subject import Subject
from splitbrain.impl.state import Query, StateMachine, Store

FOLLOWED_MAX = 12
ROWS_MAX = 20
"""The longest result that is followed, because every entry costs one more evaluation of it."""

_BLOCKING_QUERIES = (
    *(kv.Get, kv.List, kv.ListKeys, sessions.Get, sessions.List, health.ListChecksInState),
    *(catalog.ListNodes, catalog.ListServices, catalog.ListInstances, catalog.GetNodeWithServicesAndChecks),
    *(rows.GetPreparedQuery, rows.ListPreparedQueries, acl.ReadPolicy, acl.ListPolicies),
)


class _Evaluation:
    """The result of a query, with the watches that a blocking query would set."""

    def __init__(self, query: Query[Any], store: Store) -> None:
        self.query = query
        self.was_woken = False
        (self.index, self.result), reads = store.run_query_tracking_reads(query.execute)
        self._watches = [register(name, self._wake) for register, name in reads]

    def _wake(self) -> None:
        self.was_woken = True

    def close(self) -> None:
        for watch in self._watches:
            watch.cancel()


class QueryObserver:
    """The checks of one server's recent queries."""

    def __init__(self, subject: Subject, machine: StateMachine) -> None:
        self._subject = subject
        self._machine = machine
        self._followed: list[_Evaluation] = []
        observe_before(subject.agent._router._queries, "execute", self._record_query)
        observe(machine, "apply", self._observe_entry)

    def _record_query(self, asked: object, options: Options) -> None:
        query = asked._query if isinstance(asked, FilteredQuery) else asked
        if isinstance(query, _BLOCKING_QUERIES) and all(query != one.query for one in self._followed):
            self._follow(query)

    def _follow(self, query: Query[Any]) -> None:
        self._followed.append(new := _Evaluation(query, self._machine.store))
        if isinstance(new.result, list | tuple | dict) and len(new.result) > ROWS_MAX:
            self._followed.pop().close()
        elif len(self._followed) > FOLLOWED_MAX:
            self._followed.pop(0).close()

    def _observe_entry(self, entry: int, data: bytes) -> Observation:
        yield
        followed, self._followed = self._followed, []
        for before in followed:
            index, result = before.query.execute(self._machine.store)
            if result != before.result:
                self._check_change(before, index, f"changes the result of {before.query} at entry {entry}")
            if before.was_woken:
                before.close()
                self._follow(before.query)
            else:
                self._followed.append(before)

    def _check_change(self, before: _Evaluation, index: int, change: str) -> None:
        report = self._subject.report
        if index <= before.index:
            report("Changes Raise the Index", f"{change}, but its index goes from {before.index} to {index}")
        if not before.was_woken:
            report("Changes Wake Queries", f"{change}, but would not wake a query that blocks on it")
