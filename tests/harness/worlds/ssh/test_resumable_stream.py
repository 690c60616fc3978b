"""A stream loses nothing and repeats nothing, however often its connection breaks, and wherever."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.worlds.ssh.resumable_stream import ResumableStream

STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("send"), st.integers(0, 1), st.binary(max_size=30)),
        st.tuples(st.just("carry"), st.integers(0, 1), st.integers(0, 60)),
        st.tuples(st.just("sign"), st.integers(0, 1)),
        st.just(("break",)),
    ),
    max_size=60,
)


class Pair:
    """Two ends, and what is on the way between them."""

    def __init__(self) -> None:
        self.ends = (ResumableStream(), ResumableStream())
        self.way = [b"", b""]
        """What each has written to the connection, and the other not read."""
        self.sent = [b"", b""]
        self.heard = [b"", b""]
        """By the one, of the other."""
        self.connect()

    def connect(self) -> None:
        self.way = [b"", b""]
        for end in self.ends:
            end.take_outgoing_bytes()
            end.reset_for_new_connection()

    def carry(self, sender: int, count: int | None = None) -> bool:
        """Carry so many bytes, or all; whether there were any."""
        self.way[sender] += self.ends[sender].take_outgoing_bytes()
        some, self.way[sender] = (
            self.way[sender][:count],
            self.way[sender][count:] if count is not None else b"",
        )
        self.heard[1 - sender] += self.ends[1 - sender].receive(some)
        return bool(some)

    def carry_all(self) -> None:
        while self.carry(0) | self.carry(1):
            pass


@given(STEPS)
def test_everything_arrives_once_and_in_order(steps: list[tuple[str, int, bytes | int]]) -> None:
    pair = Pair()
    for step in steps:
        match step:
            case ("send", end, data) if isinstance(data, bytes):
                pair.ends[end].send(data)
                pair.sent[end] += data
            case ("carry", end, count) if isinstance(count, int):
                pair.carry(end, count)
            case ("sign", end):
                pair.ends[end].send_heartbeat()
            case _:
                pair.connect()
        for end in (0, 1):
            assert pair.sent[end].startswith(pair.heard[1 - end])
    pair.carry_all()
    pair.connect()
    pair.carry_all()
    assert pair.heard == pair.sent[::-1]


def test_what_has_arrived_is_not_kept() -> None:
    pair = Pair()
    pair.carry_all()
    pair.ends[0].send(b"x" * 100_000)
    pair.carry_all()
    assert pair.ends[0].unacknowledged_bytes == 100_000
    pair.ends[1].send_heartbeat()
    pair.carry_all()
    assert pair.ends[0].unacknowledged_bytes == 0


def test_the_end_is_told_after_all_that_was_sent_before_and_again_on_the_next_connection() -> None:
    pair = Pair()
    pair.ends[0].send(b"last words")
    pair.ends[0].send_end_of_stream("the node is gone")
    pair.carry(0, 3)
    pair.connect()
    pair.carry_all()
    assert (pair.heard[1], pair.ends[1].ended) == (b"last words", "the node is gone")
