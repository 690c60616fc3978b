"""Tables: what a query rests on, what begins with a prefix, and what is undone."""

from __future__ import annotations

from operator import attrgetter

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.impl.state import GarbledSnapshot, StateMachine, Store, TableSchema
from tests.support import states


class Row(msgspec.Struct, frozen=True):
    name: str


ROWS = TableSchema("rows", Row, attrgetter("name"))
SILENT = TableSchema("silent", Row, attrgetter("name"), watched=False)


@pytest.fixture
def store() -> Store:
    """With the rows a, b/1 and b/2."""
    store = Store((ROWS, SILENT))
    for index, name in enumerate(("a", "b/1", "b/2"), 1):
        store[ROWS].put(index, Row(name))
    return store


def test_a_query_is_told_of_all_that_it_rests_on_and_of_nothing_else(store: Store) -> None:
    def query(store: Store) -> int:
        store[ROWS].get("a")
        store[SILENT].get("a")
        return len(store[ROWS].list_rows_with_prefix("b/"))

    answer, seen = store.run_query_tracking_reads(query)
    woken: list[str] = []
    for register, name in seen:
        register(name, lambda name=name: woken.append(name))  # type: ignore[misc]
    assert answer == 2
    for name in ("c", "a", "b/3"):
        store[SILENT].put(4, Row(name))
        store[ROWS].put(4, Row(name))
        store.wake_triggered_watches()
    assert woken == ["a", "b/"]


def test_what_is_undone_is_as_it_was_in_all_tables(store: Store) -> None:
    def content() -> object:
        return [(table.index, table.list_rows()) for table in store.tables]

    before = content()
    store.begin_transaction()
    store[ROWS].remove(9, "a")
    store[ROWS].remove_rows_with_prefix(9, "b")
    store[SILENT].put(9, Row("new"))
    store[ROWS].put(9, Row("a"))
    store.end_transaction(keep=False)
    assert content() == before


texts = st.text(alphabet=["a", "b", "\ud7ff", "\ue000", "\U0010fffe", "\U0010ffff"], max_size=4)


@given(names=st.sets(texts), prefix=texts)
def test_rows_under_a_prefix_are_those_whose_keys_begin_with_it(names: set[str], prefix: str) -> None:
    store = Store((ROWS,))
    for name in sorted(names):
        store[ROWS].put(1, Row(name))
    expected = sorted(name for name in names if name.startswith(prefix))
    assert [row.name for row in store[ROWS].list_rows_with_prefix(prefix)] == expected


def test_a_snapshot_with_a_table_of_a_later_version_is_refused() -> None:
    later = StateMachine((ROWS,), (type("Nothing", (msgspec.Struct,), {}, tag="nothing"),))
    later.store[ROWS].put(1, Row("a"))
    state = states.empty()
    with pytest.raises(GarbledSnapshot, match="it has the unknown table rows"):
        state.restore(later.encode_snapshot())
