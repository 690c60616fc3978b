"""Conformance checks for network faults: cuts, shapes and connection resets."""

from __future__ import annotations

import asyncio
import statistics

from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.worlds import InjectionError, Link, Shape
from splitbrain.harness.worlds.cluster import PacketCountingCluster
from splitbrain.harness.worlds.conformance import suite
from splitbrain.harness.worlds.conformance.suite import (
    ALL_LINKS,
    DATAGRAMS,
    NODES,
    ProbeClient,
    assert_raises,
    check,
    send_probe_request,
)

# --- Cut


@check("cut")
async def all_links_work_initially(probes: ProbeClient) -> None:
    await probes.start()
    await probes.assert_only_links_work(set(ALL_LINKS))


@check("cut")
async def a_cut_drops_the_named_directions_and_no_other(probes: ProbeClient) -> None:
    await probes.start()
    cut = {("n1", "n2"), ("n3", "n1")}
    await probes.cluster.cut(cut)
    await probes.assert_only_links_work(set(ALL_LINKS) - cut)


@check("cut")
async def a_cut_counts_its_own_packets_if_the_world_counts(probes: ProbeClient) -> None:
    if not isinstance(counting := probes.cluster, PacketCountingCluster):
        return
    await probes.start()
    await probes.cluster.cut([("n1", "n2")])
    await probes.assert_only_links_work(set(ALL_LINKS) - {("n1", "n2")})
    assert await counting.count_dropped_packets() > 0
    await probes.cluster.cut([])
    assert await counting.count_dropped_packets() == 0


@check("cut")
async def a_cut_replaces_the_one_before(probes: ProbeClient) -> None:
    await probes.start()
    await probes.cluster.cut([("n1", "n2"), ("n2", "n1")])
    await probes.cluster.cut([("n1", "n3")])
    await probes.assert_only_links_work(set(ALL_LINKS) - {("n1", "n3")})


@check("cut")
async def healing_restores_all_links(probes: ProbeClient) -> None:
    await probes.start()
    await probes.cluster.cut(ALL_LINKS)
    await probes.assert_only_links_work(set())
    await probes.cluster.cut([])
    await probes.assert_only_links_work(set(ALL_LINKS))


@check("cut")
async def a_cut_in_one_direction_stops_established_streams_until_it_heals(probes: ProbeClient) -> None:
    await probes.start()
    for name, receiver in (("cut", "n2"), ("whole", "n3")):
        assert await probes.try_connect_nodes("n1", name, receiver)
        assert await probes.ask("n1", "exchange", name, "before", suite.PATIENCE_SECONDS)
    await probes.cluster.cut([("n2", "n1")])
    assert not await probes.ask("n1", "exchange", "cut", "during", suite.SILENCE_SECONDS)
    assert await probes.ask("n1", "exchange", "whole", "during", suite.PATIENCE_SECONDS)
    await probes.cluster.cut([])
    assert await probes.ask("n1", "exchange", "cut", "after", suite.PATIENCE_SECONDS)


@check("cut")
async def no_stream_opens_across_a_cut_in_either_direction(probes: ProbeClient) -> None:
    await probes.start()
    await probes.cluster.cut([("n1", "n2")])
    assert not await probes.ask("n1", "dial", "forth", probes.cluster.address("n2"))
    assert not await probes.ask("n2", "dial", "back", probes.cluster.address("n1"))
    assert await probes.try_connect_nodes("n2", "aside", "n3")
    await probes.cluster.cut([])
    assert await probes.try_connect_nodes("n1", "again", "n2")


@check("cut")
async def clients_are_never_cut(probes: ProbeClient) -> None:
    await probes.start()
    async with probes.open_connection("n1") as established:
        await probes.cluster.cut(ALL_LINKS)
        assert await send_probe_request(*established, "pid")
        for node in NODES:
            assert await probes.ask(node, "pid")


@check("cut")
async def a_partition_survives_process_restarts(probes: ProbeClient) -> None:
    await probes.start()
    await probes.cluster.cut([("n1", "n2")])
    await probes.cluster.kill("n1")
    await probes.cluster.kill("n2")
    await probes.start("n1", "n2")
    await probes.assert_only_links_work(set(ALL_LINKS) - {("n1", "n2")})


@check("cut")
async def cutting_an_unknown_link_fails_and_changes_nothing(probes: ProbeClient) -> None:
    await probes.start()
    await probes.cluster.cut([("n1", "n2")])
    await assert_raises(InjectionError, probes.cluster.cut([("n1", "n9")]))
    await assert_raises(InjectionError, probes.cluster.cut([("n1", "n1")]))
    await probes.assert_only_links_work(set(ALL_LINKS) - {("n1", "n2")})


# --- Shapes


@check("loss", "duplication")
async def loss_and_duplication_affect_only_the_given_links(probes: ProbeClient) -> None:
    await probes.start()
    await probes.cluster.shape({("n1", "n2"): Shape(lost=1.0), ("n2", "n3"): Shape(twice=1.0)})
    counts = await _send_and_count_datagrams(probes, "a")
    assert counts == {**dict.fromkeys(ALL_LINKS, DATAGRAMS), ("n1", "n2"): 0, ("n2", "n3"): 2 * DATAGRAMS}
    await probes.cluster.shape({("n3", "n1"): Shape(lost=0.5)})
    counts = await _send_and_count_datagrams(probes, "b")
    some = counts.pop(("n3", "n1"))
    assert 0 < some < DATAGRAMS
    assert set(counts.values()) == {DATAGRAMS}, "the earlier shapes must be removed"
    await probes.cluster.shape({})
    assert await _send_and_count_datagrams(probes, "c") == dict.fromkeys(ALL_LINKS, DATAGRAMS)


@check("delay")
async def late_datagrams_come_later_and_none_is_lost(probes: ProbeClient) -> None:
    await probes.start()
    await probes.cluster.shape({("n1", "n2"): Shape(late=1.0, delay_ms_max=5000 * suite.SILENCE_SECONDS)})
    await probes.ask("n1", "send", probes.cluster.address("n2"), "late", DATAGRAMS)
    await asyncio.sleep(suite.SILENCE_SECONDS)
    assert (await probes.ask("n2", "received")).get("late", 0) < DATAGRAMS
    async with asyncio.timeout(suite.PATIENCE_SECONDS):
        while (await probes.ask("n2", "received")).get("late", 0) < DATAGRAMS:
            pass


@check("delay")
async def added_latency_is_accurate_and_spares_other_links(probes: ProbeClient) -> None:
    """Check that 10 ms of latency on one link add 10 ms to its round trip, and do not affect other links."""
    await probes.start()
    for name in ("n2", "n3"):
        assert await probes.try_connect_nodes("n1", name, name)
    before = {name: await _measure_round_trip_ms(probes, name) for name in ("n2", "n3")}
    # Any exchange is slower after 10 ms of silence, most of all on a virtual machine.
    rested = await _measure_round_trip_ms(probes, "n2", pause_seconds=0.01)
    await probes.cluster.shape({("n1", "n2"): Shape(latency_ms=10.0)})
    await _await_round_trip_time(probes, "n2", rested + 10.0, tolerance_ms=suite.EXACT_MS)
    await _await_round_trip_time(probes, "n3", before["n3"], tolerance_ms=suite.NOTHING_MS)
    await probes.cluster.shape({})
    await _await_round_trip_time(probes, "n2", before["n2"], tolerance_ms=suite.NOTHING_MS)


async def _await_round_trip_time(
    probes: ProbeClient, name: str, expected_ms: float, tolerance_ms: float
) -> None:
    """Wait until the round-trip time of a connection is within `tolerance_ms` of `expected_ms`.

    `name` identifies a connection that node n1 has opened with `ProbeClient.try_connect_nodes`. The
    measurement is repeated until a timeout, because a single one could be too slow on a busy machine.
    """
    async for _ in Polls(suite.PATIENCE_SECONDS, 0):
        if abs((took := await _measure_round_trip_ms(probes, name)) - expected_ms) <= tolerance_ms:
            return
    raise AssertionError(f"{took:.3f} ms, not {expected_ms:.3f} ms")


async def _measure_round_trip_ms(probes: ProbeClient, name: str, pause_seconds: float = 0.0) -> float:
    """Return the 10th percentile of 50 round-trip times over n1's connection `name`."""
    times: list[float] = await probes.ask("n1", "time_exchanges", name, 50, pause_seconds)
    return statistics.quantiles(times, n=10)[0]


@check("loss", "duplication", "delay")
async def tcp_delivers_everything_over_a_lossy_link(probes: ProbeClient) -> None:
    """Check that every message gets through a TCP connection over a lossy link.

    TCP doubles its retransmission timeout after each loss, so six losses in a row would exceed this suite's
    timeouts. That happens in one run of seventy. The check therefore heals the link temporarily whenever a
    message is overdue. It fails if more than a quarter of the messages need this help.
    """
    await probes.start("n1", "n2")
    assert await probes.try_connect_nodes("n1", "s", "n2")
    lossy = {("n1", "n2"): Shape(lost=0.3, twice=0.3, late=0.3)}
    await probes.cluster.shape(lossy)
    overdue = 0
    for number in range(DATAGRAMS):
        exchange = probes.ask("n1", "exchange", "s", f"message {number};", suite.PATIENCE_SECONDS)
        echoed = asyncio.ensure_future(exchange)
        await asyncio.wait([echoed], timeout=suite.PATIENCE_SECONDS / 5)
        if not echoed.done():
            overdue += 1
            await probes.cluster.shape({})
            await asyncio.wait([echoed])
            await probes.cluster.shape(lossy)
        assert await echoed
    assert overdue <= DATAGRAMS // 4


@check("delay")
async def a_long_message_arrives_whole_over_a_shaped_link(probes: ProbeClient) -> None:
    """Check that a message of many TCP segments arrives intact over a link with added latency.

    The sender leaves checksums and segmentation to the network device (offloading), so the mechanism that
    delays packets must support both.
    """
    await probes.start("n1", "n2")
    assert await probes.try_connect_nodes("n1", "s", "n2")
    await probes.cluster.shape({("n1", "n2"): Shape(latency_ms=1.0), ("n2", "n1"): Shape(latency_ms=1.0)})
    assert await probes.ask("n1", "exchange", "s", "long " * 10_000, suite.PATIENCE_SECONDS)


@check("loss", "cut")
async def a_link_may_be_shaped_and_cut_at_once(probes: ProbeClient) -> None:
    await probes.start()
    await probes.cluster.cut([("n1", "n2")])
    await probes.cluster.shape({("n1", "n2"): Shape(latency_ms=1.0), ("n2", "n3"): Shape(lost=1.0)})
    await probes.assert_only_links_work(set(ALL_LINKS) - {("n1", "n2"), ("n2", "n3")})
    await probes.cluster.cut([])
    await probes.assert_only_links_work(set(ALL_LINKS) - {("n2", "n3")})


@check("loss", "kill")
async def packet_loss_survives_process_restarts(probes: ProbeClient) -> None:
    await probes.start()
    await probes.cluster.kill("n1")
    await probes.cluster.shape({("n1", "n2"): Shape(lost=1.0)})
    await probes.cluster.kill("n2")
    await probes.start("n1", "n2")
    await probes.assert_only_links_work(set(ALL_LINKS) - {("n1", "n2")})


@check("loss")
async def shaping_an_unknown_link_fails_and_changes_nothing(probes: ProbeClient) -> None:
    await probes.start()
    await probes.cluster.shape({("n1", "n2"): Shape(lost=1.0)})
    await assert_raises(InjectionError, probes.cluster.shape({("n1", "n9"): Shape(lost=1.0)}))
    await probes.assert_only_links_work(set(ALL_LINKS) - {("n1", "n2")})


@check("corruption", "commands")
async def damaged_datagrams_are_thrown_away(probes: ProbeClient) -> None:
    """Check that the receiver drops corrupted datagrams because their checksums are wrong.

    A few may still arrive, because the flipped bit can be in the source MAC address, which no checksum
    covers.
    """
    await probes.start("n1", "n2")
    before, long = await _count_checksum_errors(probes, "n2"), "damaged " * 12
    await probes.cluster.shape({("n1", "n2"): Shape(corrupted=1.0)})
    await probes.ask("n1", "send", probes.cluster.address("n2"), long, DATAGRAMS)
    async with asyncio.timeout(suite.PATIENCE_SECONDS):
        while await _count_checksum_errors(probes, "n2") < before + DATAGRAMS // 4:
            pass
    assert (await probes.ask("n2", "received")).get(long, 0) < DATAGRAMS // 2
    await probes.cluster.shape({})
    await probes.ask("n1", "send", probes.cluster.address("n2"), "whole again", DATAGRAMS)
    async with asyncio.timeout(suite.PATIENCE_SECONDS):
        while (await probes.ask("n2", "received")).get("whole again", 0) < DATAGRAMS:
            pass


async def _count_checksum_errors(probes: ProbeClient, node: str) -> int:
    """Return how many datagrams the node's kernel has dropped because of a bad checksum."""
    snmp = (await probes.cluster.run(node, ["cat", "/proc/net/snmp"])).check().stdout.decode()
    names, counts = (line.split() for line in snmp.splitlines() if line.startswith("Udp:"))
    return int(dict(zip(names, counts, strict=True))["InCsumErrors"])


@check("jitter")
async def jitter_varies_latency_without_reordering(probes: ProbeClient) -> None:
    await probes.start("n1", "n2")
    assert await probes.try_connect_nodes("n1", "s", "n2")
    await probes.cluster.shape({("n1", "n2"): Shape(jitter_ms=20.0)})
    times = await probes.ask("n1", "time_exchanges", "s", DATAGRAMS)
    assert max(times) - min(times) > 5.0, times
    tags = [f"jitter {number}" for number in range(DATAGRAMS)]
    for tag in tags:
        await probes.ask("n1", "send", probes.cluster.address("n2"), tag, 1)
    async with asyncio.timeout(suite.PATIENCE_SECONDS):
        while not set(tags) <= (received := await probes.ask("n2", "received")).keys():
            pass
    assert [tag for tag in received if tag in tags] == tags
    await probes.cluster.shape({})
    async with asyncio.timeout(suite.PATIENCE_SECONDS):
        while max(await probes.ask("n1", "time_exchanges", "s", DATAGRAMS)) > 5.0:
            pass


@check("bandwidth")
async def a_bandwidth_limit_slows_transfers(probes: ProbeClient) -> None:
    """Check that a bandwidth limit slows a transfer down to that rate, until it is removed."""
    await probes.start("n1", "n2")
    assert await probes.try_connect_nodes("n1", "s", "n2")
    clock, seconds = asyncio.get_running_loop(), 0.4

    async def time_transfer(end: str) -> float:
        began = clock.time()
        assert await probes.ask("n1", "exchange", "s", "x" * 49_999 + end, suite.PATIENCE_SECONDS)
        return clock.time() - began

    # The time includes the way to the node, which is long in some worlds. The limit must stand out from it.
    before = statistics.median([await time_transfer(end) for end in "123"])
    seconds = max(seconds, 4 * before)
    await probes.cluster.shape({("n1", "n2"): Shape(rate_kbit=400.0 / seconds)})
    limited = await time_transfer(".")
    assert limited > 0.75 * seconds, f"50 kB took {limited:.2f} s, but need {seconds:.2f} s at this rate"
    await probes.cluster.shape({})
    async with asyncio.timeout(suite.PATIENCE_SECONDS + seconds):
        while await time_transfer("!") > before + seconds / 2:
            pass


@check("protocols")
async def packet_loss_can_be_limited_to_udp_or_tcp(probes: ProbeClient) -> None:
    """Check that packet loss can be limited to UDP, or to TCP."""
    await probes.start()
    assert await probes.try_connect_nodes("n1", "s", "n2")
    await probes.cluster.shape({("n1", "n2"): Shape(lost=1.0, protocol="udp")})
    assert await probes.ask("n1", "exchange", "s", "a stream", suite.PATIENCE_SECONDS)
    await probes.assert_only_links_work(set(ALL_LINKS) - {("n1", "n2")})
    await probes.cluster.shape({("n1", "n2"): Shape(lost=1.0, protocol="tcp")})
    assert not await probes.ask("n1", "exchange", "s", "no stream", suite.SILENCE_SECONDS)
    await probes.assert_only_links_work(set(ALL_LINKS))
    await probes.cluster.shape({})
    assert await probes.ask("n1", "exchange", "s", "a stream again", suite.PATIENCE_SECONDS)


@check("message order")
async def held_messages_all_arrive_in_another_order(probes: ProbeClient) -> None:
    await probes.start()
    assert await probes.try_connect_nodes("n1", "s", "n2")
    tags = [f"held {number}" for number in range(DATAGRAMS)]
    await probes.cluster.shape({("n1", "n2"): Shape(held=True)})
    for tag in tags:
        await probes.ask("n1", "send", probes.cluster.address("n2"), tag, 1)
    assert not await probes.ask("n1", "exchange", "s", "held", suite.SILENCE_SECONDS)
    assert (await probes.ask("n2", "received")).keys().isdisjoint(tags)
    await probes.cluster.shape({("n1", "n2"): Shape(trickle_ms=1.0)})
    async with asyncio.timeout(suite.PATIENCE_SECONDS):
        while not set(tags) <= (received := await probes.ask("n2", "received")).keys():
            pass
    assert [tag for tag in received if tag in tags] != tags
    # The connection's smallest segment was short, so this arrives in many pieces.
    assert await probes.ask("n1", "exchange", "s", str([*range(500)]), suite.PATIENCE_SECONDS)


@check("message order")
async def opening_a_held_link_delivers_what_waited(probes: ProbeClient) -> None:
    await probes.start("n1", "n2")
    assert await probes.try_connect_nodes("n1", "s", "n2")
    await probes.cluster.shape({("n1", "n2"): Shape(held=True)})
    await probes.ask("n1", "send", probes.cluster.address("n2"), "waited", DATAGRAMS)
    assert not await probes.ask("n1", "exchange", "s", str([*range(3000)]), suite.SILENCE_SECONDS)
    await probes.cluster.shape({})
    assert await probes.ask("n1", "exchange", "s", "after", suite.PATIENCE_SECONDS)
    assert (await probes.ask("n2", "received")).get("waited") == DATAGRAMS


@check("resets")
async def reset_breaks_only_the_given_nodes_connections(probes: ProbeClient) -> None:
    """Check that `reset_tcp_connections` breaks the existing TCP connections between the given nodes, and no
    others."""
    await probes.start()
    for name, node in (("n2", "n2"), ("another", "n2"), ("n3", "n3")):
        assert await probes.try_connect_nodes("n1", name, node)
    assert await probes.cluster.reset_tcp_connections([("n2", "n1")]) == 2
    for name in ("n2", "another"):
        assert not await probes.ask("n1", "exchange", name, "over", suite.PATIENCE_SECONDS)
    assert await probes.ask("n1", "exchange", "n3", "goes on", suite.PATIENCE_SECONDS)
    assert await probes.try_connect_nodes("n1", "again", "n2")
    assert await probes.cluster.reset_tcp_connections([("n2", "n3")]) == 0
    await assert_raises(InjectionError, probes.cluster.reset_tcp_connections([("n1", "n9")]))


async def _send_and_count_datagrams(probes: ProbeClient, tag: str) -> dict[Link, int]:
    """Send `DATAGRAMS` datagrams over each link, and return how many arrive on each."""
    for a, b in ALL_LINKS:
        await probes.ask(a, "send", probes.cluster.address(b), tag + a, DATAGRAMS)
    await asyncio.sleep(suite.SILENCE_SECONDS)
    received = {node: await probes.ask(node, "received") for node in NODES}
    return {(a, b): received[b].get(tag + a, 0) for a, b in ALL_LINKS}
