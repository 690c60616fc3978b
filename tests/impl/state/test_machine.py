"""Commands, order, snapshots: what the state machine promises to the log."""

from __future__ import annotations

import msgspec
import pytest

from splitbrain.impl.features import kv
from splitbrain.impl.features.kv import (
    PAIRS,
    TOMBSTONES,
    CompareAndDelete,
    CompareAndSet,
    Delete,
    DeleteTree,
    ReapTombstones,
    Set,
)
from splitbrain.impl.features.txn import Operation, Transaction
from splitbrain.impl.state import GarbledSnapshot, StateMachine, encode_command
from splitbrain.impl.state.errors import GarbledCommand, IndexOutOfOrder
from splitbrain.impl.state.requests import AnyCommand
from tests.support import states

COMMANDS: list[tuple[AnyCommand, str]] = [
    (Set("a", b"\0\xff", 7), "84a474797065a3736574a36b6579a161a576616c7565c40200ffa5666c61677307"),
    (
        CompareAndSet("a", b"", 3, 2**64 - 1),
        "85a474797065a3636173a36b6579a161a576616c7565c400ac6d6f646966795f696e64657803a5666c616773cf"
        "ffffffffffffffff",
    ),
    (Delete("é"), "82a474797065a664656c657465a36b6579a2c3a9"),
    (
        CompareAndDelete("a", 3),
        "83a474797065aa64656c6574652d636173a36b6579a161ac6d6f646966795f696e64657803",
    ),
    (DeleteTree("a/"), "82a474797065ab64656c6574652d74726565a6707265666978a2612f"),
    (ReapTombstones(9), "82a474797065af726561702d746f6d6273746f6e6573a5696e64657809"),
    (
        Transaction((Operation("check-index", "a", index=3), Operation("set", "b", b"1", 7))),
        "82a474797065a374786eaa6f7065726174696f6e739283a476657262ab636865636b2d696e646578a36b6579a161"
        "a5696e6465780384a476657262a3736574a36b6579a162a576616c7565c40131a5666c61677307",
    ),
]


@pytest.fixture
def state() -> StateMachine:
    machine = states.empty()
    commands: list[AnyCommand] = [Set("a", b"1"), Set("b/1", b"2"), Set("b/2", b"3", 4), Delete("b/1")]
    for index, command in enumerate(commands, 1):
        machine.apply(index, encode_command(command))
    return machine


@pytest.mark.parametrize(("command", "encoded"), COMMANDS)
def test_the_encoding_of_a_command_is_this(command: AnyCommand, encoded: str) -> None:
    assert encode_command(command).hex() == encoded
    assert states.empty().decode_command(bytes.fromhex(encoded)) == command


def test_a_field_of_a_later_version_does_no_harm() -> None:
    later = {"type": "set", "key": "a", "value": b"1", "flags": 0, "colour": "green"}
    assert states.empty().decode_command(msgspec.msgpack.encode(later)) == Set("a", b"1")


GARBLED = [
    b"",
    b"\xff" * 9,
    encode_command(Set("a", b"1"))[:-1],
    encode_command(Set("a", b"1")) + b"\0",
    msgspec.msgpack.encode({"type": "explode"}),
    msgspec.msgpack.encode({"type": "set", "key": "a"}),
    msgspec.msgpack.encode({"type": "set", "key": "a", "value": b"1", "flags": -1}),
    msgspec.msgpack.encode({"type": "cas", "key": "a", "value": b"1", "modify_index": "1"}),
]


@pytest.mark.parametrize("data", GARBLED)
def test_a_garbled_command_is_refused_and_changes_nothing(state: StateMachine, data: bytes) -> None:
    before = state.compute_digest()
    with pytest.raises(GarbledCommand) as refusal:
        state.apply(5, data)
    assert refusal.value.index == 5
    assert state.compute_digest() == before


def test_no_index_is_applied_twice_or_late(state: StateMachine) -> None:
    before = state.compute_digest()
    for index in (4, 3, 0):
        with pytest.raises(IndexOutOfOrder):
            state.apply(index, encode_command(Set("a", b"x")))
        with pytest.raises(IndexOutOfOrder):
            state.advance_last_applied(index)
    assert state.compute_digest() == before


def test_entries_that_are_no_commands_only_move_last_applied(state: StateMachine) -> None:
    state.advance_last_applied(9)
    assert (state.last_applied, state.store[PAIRS].index) == (9, 4)


def test_a_restored_snapshot_is_the_same_state_with_nothing_left_of_before(state: StateMachine) -> None:
    other = states.empty()
    other.apply(77, encode_command(Set("only here", b"")))
    other.restore(state.encode_snapshot())
    assert other.compute_digest() == state.compute_digest()
    assert other.last_applied == 4
    assert kv.list_keys(other.store, "") == (4, ["a", "b/2"])
    assert kv.list_pairs_with_index(other.store, "b/")[0] == 4
    other.apply(5, encode_command(Set("c", b"")))
    state.apply(5, encode_command(Set("c", b"")))
    assert other.compute_digest() == state.compute_digest()


def test_a_view_stays_as_it_was_while_the_state_machine_goes_on(state: StateMachine) -> None:
    expected = state.encode_snapshot()
    view = state.capture_view()
    state.apply(5, encode_command(Set("a", b"changed")))
    state.apply(6, encode_command(DeleteTree("")))
    assert view.encode() == expected


def test_snapshots_larger_than_a_chunk_come_back_whole() -> None:
    machine, other = states.empty(), states.empty()
    for index in range(1, 1500):
        machine.apply(index, encode_command(Set(f"key {index % 700}", b"%d" % index)))
    for index in range(1500, 1900):
        machine.apply(index, encode_command(Delete(f"key {index - 1500}")))
    other.restore(machine.encode_snapshot())
    assert other.compute_digest() == machine.compute_digest()
    assert (len(other.store[PAIRS]), len(other.store[TOMBSTONES])) == (300, 400)


def test_every_truncated_snapshot_is_refused_and_changes_nothing(state: StateMachine) -> None:
    snapshot = state.encode_snapshot()
    before = state.compute_digest()
    for size in range(len(snapshot)):
        with pytest.raises(GarbledSnapshot):
            state.restore(snapshot[:size])
    for wrong in (snapshot + snapshot, snapshot + b"\0", snapshot.replace(b"version\x02", b"version\x03")):
        with pytest.raises(GarbledSnapshot):
            state.restore(wrong)
    assert state.compute_digest() == before


def test_the_encoding_of_a_snapshot_is_this() -> None:
    state = StateMachine((kv.PAIRS, kv.TOMBSTONES), kv.FEATURE.commands)
    commands: list[AnyCommand] = [Set("a", b"1"), Set("b/1", b"2"), Set("b/2", b"3", 4), Delete("b/1")]
    for index, command in enumerate(commands, 1):
        state.apply(index, encode_command(command))
    assert state.encode_snapshot().hex(" ", -8).split() == GOLDEN_SNAPSHOT.split()


def test_digests_differ_where_states_do(state: StateMachine) -> None:
    digests = {state.compute_digest()}
    commands: list[AnyCommand] = [Set("a", b"1"), Set("a", b"2"), Set("a", b"2", 1), ReapTombstones(4)]
    for index, command in enumerate(commands, 5):
        state.apply(index, encode_command(command))
        digests.add(state.compute_digest())
    assert len(digests) == 5


GOLDEN_SNAPSHOT = """
5700000083a77665 7273696f6e02ac6c 6173745f6170706c 69656404a6746162 6c65739283a46e61 6d65a57061697273
a4726f777302a569 6e6465780483a46e 616d65aa746f6d62 73746f6e6573a472 6f777301a5696e64 6578041900000092
97a161c401310001 0100c097a3622f32 c4013304030300c0 070000009192a362 2f3104
"""
