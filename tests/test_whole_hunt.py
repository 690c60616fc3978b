"""The figures of the benchmark of a whole hunt."""

from benchmarks.whole_hunt import count_places
from splitbrain.harness.store.places import PlaceRecord, PlaceTable


def test_a_place_counts_once_and_only_if_it_was_hit():
    rows = {
        "call:sync wal/#.log": PlaceRecord(hits=1),
        "call:sync wal/0017.log @db": PlaceRecord(hits=2),
        "log:elected": PlaceRecord(tries={"kill:one": 1}),
        "kill:write db, then sync db": PlaceRecord(tries={"quick": 3, "thorough": 0}),
        "power:write db, then sync db": PlaceRecord(tries={"quick": 0, "thorough": 1}),
        "warning:no peers": PlaceRecord(tries={"thorough": 1}),
        "turn:power:write db": PlaceRecord(tries={"thorough": 1}),
    }
    assert [*count_places([PlaceTable(places=rows)] * 2).values()] == [3, 1, 1, 1, 0]
