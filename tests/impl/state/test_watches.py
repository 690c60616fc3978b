"""Watches: nobody who waits for a change sleeps through it, and nobody else is woken."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import NoReturn

from hypothesis import given
from hypothesis import strategies as st

from splitbrain.impl.features import kv
from splitbrain.impl.features.kv import PAIRS, Delete, DeleteTree, ReapTombstones, Set
from splitbrain.impl.state import StateMachine, Watch, encode_command
from splitbrain.impl.state.requests import AnyCommand
from splitbrain.impl.state.watches import WatchRegistry
from tests.support import states


class Watched:
    """A state machine, and who was woken by each command."""

    def __init__(self) -> None:
        self.state = states.empty()
        self.watches = self.state.store[PAIRS].watches
        self.woken: list[str] = []

    def watch_key(self, key: str) -> Watch:
        return self.watches.watch_key(key, lambda: self.woken.append(f"key {key}"))

    def watch_prefix(self, prefix: str) -> Watch:
        return self.watches.watch_prefix(prefix, lambda: self.woken.append(f"prefix {prefix}"))

    def apply(self, command: AnyCommand) -> list[str]:
        self.woken.clear()
        self.state.apply(self.state.last_applied + 1, encode_command(command))
        return self.woken


def test_a_change_wakes_those_who_watch_the_key_or_a_prefix_of_it() -> None:
    watched = Watched()
    for key in ("a/b", "a", "a/b/c", "b"):
        watched.watch_key(key)
    for prefix in ("a/b", "a/", "", "a/b/", "b"):
        watched.watch_prefix(prefix)
    affected = ["key a/b", "prefix ", "prefix a/", "prefix a/b"]
    assert watched.apply(Set("a/b", b"1")) == affected
    assert watched.apply(Set("a/b", b"2")) == affected
    assert watched.apply(Delete("a/b")) == affected


def test_a_command_that_changes_nothing_wakes_nobody() -> None:
    watched = Watched()
    watched.apply(Set("a", b"1"))
    watched.watch_key("a")
    watched.watch_prefix("")
    assert watched.apply(Set("a", b"1")) == []
    assert watched.apply(Delete("b")) == []
    assert watched.apply(DeleteTree("b")) == []
    assert watched.apply(ReapTombstones(9)) == []


def test_deleting_a_tree_wakes_each_of_those_affected_once() -> None:
    watched = Watched()
    for key in ("a/1", "a/2", "b"):
        watched.apply(Set(key, b""))
    for key in ("a/1", "a/2", "a/3", "b"):
        watched.watch_key(key)
    for prefix in ("a/", "a/1", "b"):
        watched.watch_prefix(prefix)
    assert sorted(watched.apply(DeleteTree("a"))) == ["key a/1", "key a/2", "prefix a/", "prefix a/1"]


names = st.text(alphabet="ab/", max_size=4)


@given(keys=st.sets(names), watched=st.lists(st.tuples(st.booleans(), names)))
def test_of_a_deleted_tree_all_are_told_as_if_it_had_gone_one_by_one(
    keys: set[str], watched: list[tuple[bool, str]]
) -> None:
    """In the same order, too: every run of a simulation has the same one."""
    touched: dict[Watch, None] = {}
    watches = WatchRegistry(touched)
    for is_key, name in watched:
        (watches.watch_key if is_key else watches.watch_prefix)(name, lambda: None)
    watches.mark_sorted_keys_changed(sorted(keys))
    at_once = list(touched)
    touched.clear()
    for key in sorted(keys):
        watches.mark_key_changed(key)
    assert at_once == list(touched)


def test_whoever_is_woken_finds_the_whole_command_done() -> None:
    state = states.empty()
    state.apply(1, encode_command(Set("a/1", b"")))
    state.apply(2, encode_command(Set("a/2", b"")))
    pairs = state.store[PAIRS]
    seen: list[tuple[int, int]] = []
    pairs.watches.watch_key("a/1", lambda: seen.append((len(pairs), state.last_applied)))
    state.apply(3, encode_command(DeleteTree("a/")))
    assert seen == [(0, 3)]


def test_a_restore_wakes_everyone() -> None:
    watched = Watched()
    watched.watch_key("a")
    watched.watch_prefix("b")
    watched.state.restore(states.empty().encode_snapshot())
    assert watched.woken == ["key a", "prefix b"]


def test_a_cancelled_watch_is_not_woken_even_by_what_is_under_way() -> None:
    state = states.empty()
    woken: list[str] = []
    watches: list[Watch] = []

    def cancel_both(name: str) -> Callable[[], None]:
        def wake() -> None:
            woken.append(name)
            for watch in watches:
                watch.cancel()

        return wake

    watches.append(state.store[PAIRS].watches.watch_key("a", cancel_both("first")))
    watches.append(state.store[PAIRS].watches.watch_key("a", cancel_both("second")))
    state.apply(1, encode_command(Set("a", b"1")))
    state.apply(2, encode_command(Set("a", b"2")))
    assert woken == ["first"]
    assert len(state.store[PAIRS].watches) == 0


def test_cancelling_leaves_nothing_behind() -> None:
    watched = Watched()
    watches = [watched.watch_key("a"), watched.watch_key("a"), watched.watch_prefix("a")]
    assert len(watched.state.store[PAIRS].watches) == 3
    for watch in watches + watches:
        watch.cancel()
    assert len(watched.state.store[PAIRS].watches) == 0
    assert watched.apply(Set("a", b"1")) == []


def test_a_blocking_query_that_registers_before_it_looks_misses_no_change() -> None:
    async def follow(state: StateMachine, seen: list[bytes]) -> None:
        changed = asyncio.Event()
        watch = state.store[PAIRS].watches.watch_key("a", changed.set)
        index_seen = 0
        while not seen or seen[-1] != b"last":
            changed.clear()
            index, pair = kv.get_pair_with_index(state.store, "a")
            if index > index_seen and pair is not None:
                index_seen = index
                seen.append(pair.value)
            else:
                await changed.wait()
        watch.cancel()

    async def scenario() -> None:
        state = states.empty()
        histories: list[list[bytes]] = [[] for _ in range(20)]
        followers = []
        for index, history in enumerate(histories, 1):
            followers.append(asyncio.create_task(follow(state, history)))
            await asyncio.sleep(0)
            state.apply(index, encode_command(Set("a", b"%d" % index)))
        state.apply(100, encode_command(Set("a", b"last")))
        await asyncio.wait_for(asyncio.gather(*followers), timeout=10)
        assert all(history[-1] == b"last" for history in histories)

    asyncio.run(scenario())


def test_a_change_costs_what_it_wakes_and_not_what_there_is() -> None:
    # Counted, not timed: waking looks up the key and its prefixes, and touches no other registration.
    state = states.empty()
    looked_at: list[str] = []

    class Spy(dict[str, dict[Watch, None]]):
        def get(self, name: str, default: object = None) -> dict[Watch, None]:
            looked_at.append(name)
            return super().get(name, {})

        def values(self) -> NoReturn:
            raise AssertionError("all registrations were looked through")

    state.store[PAIRS].watches._on_key, state.store[PAIRS].watches._on_prefix = Spy(), Spy()
    for number in range(1000):
        state.store[PAIRS].watches.watch_key(f"other/{number}", lambda: None)
        state.store[PAIRS].watches.watch_prefix(f"other/{number}", lambda: None)
    state.apply(1, encode_command(Set("a/b", b"")))
    assert looked_at == ["a/b", "", "a", "a/", "a/b"]


def test_a_change_of_a_long_key_costs_its_length_and_not_the_square_of_it() -> None:
    # Counted, not timed. A transaction may bring a key of half a megabyte, whose prefixes are 125 gigabytes.
    state = states.empty()
    looked_at: list[str] = []
    woken: list[str] = []

    class Spy(dict[str, dict[Watch, None]]):
        def get(self, name: str, default: object = None) -> dict[Watch, None]:
            looked_at.append(name)
            return super().get(name, {})

    state.store[PAIRS].watches._on_prefix = Spy()
    key = "k" * 500_000
    prefixes = (key, "kk", "other", "", "k" * 2000)
    for prefix in prefixes:
        state.store[PAIRS].watches.watch_prefix(prefix, partial(woken.append, prefix))
    state.apply(1, encode_command(Set(key, b"")))
    assert looked_at == woken == ["", "kk", "k" * 2000, key]
