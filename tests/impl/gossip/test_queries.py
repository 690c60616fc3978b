"""Queries of Serf's agents, as ours pass them on and ack them."""

from __future__ import annotations

import random

import pytest

from splitbrain.impl.gossip import (
    Gossip,
    MalformedMessage,
    PayloadTooLarge,
    Query,
    QueryResult,
    SendDatagram,
    queries,
    wire,
)
from splitbrain.impl.gossip.serf import join_pool_without_messages
from tests.support.local_gossip import LOCAL

ASKER = ("127.0.0.9", 7946)


def asked(number: int = 1, flags: int = 1, *filters: bytes) -> bytes:
    fields = {
        "LTime": 5, "ID": number, "Addr": bytes((127, 0, 0, 9)), "Port": 7946, "SourceNode": "asker",
        "Filters": [*filters], "Flags": flags, "Name": "up", "Payload": b"",
    }  # fmt: skip
    return queries.KIND + wire.encode_msgpack(fields)


def only(*nodes: str) -> bytes:
    return b"\x00" + wire.encode_msgpack([*nodes])


def tag(name: str, expression: str) -> bytes:
    return b"\x01" + wire.encode_msgpack({"Tag": name, "Expr": expression})


def agent() -> Gossip:
    return Gossip("n1", ("127.0.0.1", 7946), {"role": "db"}, LOCAL, random.Random(1), 0)


def acks(core: Gossip, payload: bytes) -> int:
    """How many it sends when the query comes."""
    core.on_datagram(wire.encode_packet([wire.encode(wire.UserMessage(payload))], False), ASKER, 1)
    return sum(isinstance(one, SendDatagram) and one.to == ASKER for one in core.take_effects())


def test_a_query_is_acked_once_and_passed_on_once() -> None:
    core = agent()
    assert [acks(core, asked(1)), acks(core, asked(1)), acks(core, asked(2))] == [1, 0, 1]
    silent = agent()
    for number in (1, 1, 2):
        acks(silent, asked(number, flags=0))
    assert len(silent._events_queue) == 2
    acks(silent, asked(3, flags=2))
    assert len(silent._events_queue) == 2, "it was for us alone"


def test_a_response_spends_no_retransmission_of_the_query() -> None:
    core = agent()
    core.on_datagram(wire.encode_packet([wire.encode(wire.UserMessage(asked()))], False), ASKER, 1)
    [ack] = [effect for effect in core.take_effects() if isinstance(effect, SendDatagram)]
    assert asked() not in ack.data


def test_who_is_not_meant_passes_it_on_all_the_same() -> None:
    core = agent()
    assert acks(core, asked(1, 1, only("n2"))) == acks(core, asked(2, 1, tag("role", "web"))) == 0
    assert len(core._events_queue) == 2
    assert acks(core, asked(3, 1, only("n1", "n2"), tag("role", "^d"))) == 1


@pytest.mark.parametrize("which", [b"\x07", b"\x00\xc3", tag("role", "(")])
def test_a_filter_that_makes_no_sense_is_malformed(which: bytes) -> None:
    with pytest.raises(MalformedMessage):
        queries.is_selected_by_filters(queries.decode(asked(1, 1, which)), "n1", {})
    assert acks(agent(), asked(1, 1, which)) == 0


class Pool:
    """Agents who know each other. `lost`: from and to whom datagrams are."""

    def __init__(self, count: int) -> None:
        self.now_ns = 1
        self.lost: set[tuple[str, str]] = set()
        self.cores = {
            (f"127.0.0.{number}", 7946): Gossip(
                f"n{number}", (f"127.0.0.{number}", 7946), {}, LOCAL, random.Random(number), 0
            )
            for number in range(1, count + 1)
        }
        join_pool_without_messages([*self.cores.values()])
        self.answers: list[QueryResult] = []

    def run(self, seconds: int) -> None:
        """Each agent answers with its name."""
        for _ in range(seconds * 20):
            self.now_ns += 50_000_000
            for address, core in self.cores.items():
                core.tick(self.now_ns)
                for effect in core.take_effects():
                    if isinstance(effect, SendDatagram):
                        there = self.cores[effect.to]
                        if (core.name, there.name) not in self.lost:
                            there.on_datagram(effect.data, address, self.now_ns)
                    elif isinstance(effect, Query):
                        core.respond_to_query(effect, core.name.encode(), self.now_ns)
                    elif isinstance(effect, QueryResult):
                        self.answers.append(effect)


def test_a_question_is_answered_by_everyone_and_then_over() -> None:
    pool = Pool(4)
    first = next(iter(pool.cores.values()))
    question = first.send_query("who", b"", 0, pool.now_ns)
    pool.run(1)
    everyone = {name: name.encode() for name in ("n1", "n2", "n3", "n4")}
    assert pool.answers == [QueryResult(question, everyone, asked=4)]


def test_what_is_lost_on_the_way_comes_by_way_of_others_if_that_is_wanted() -> None:
    for relay_factor, heard in ((0, {"n1", "n3"}), (1, {"n1", "n2", "n3"})):
        pool = Pool(3)
        pool.lost = {("n2", "n1")}
        next(iter(pool.cores.values())).send_query("who", b"", relay_factor, pool.now_ns)
        pool.run(3)
        (answers,) = pool.answers
        assert (set(answers.payloads), answers.asked) == (heard, 3)


def test_a_question_that_is_too_long_is_refused() -> None:
    with pytest.raises(PayloadTooLarge, match="1024 are allowed"):
        agent().send_query("who", bytes(1000), 0, 1)
