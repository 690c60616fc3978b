"""Measure the latency that watching calls adds to a request while no fault is armed.

    python -m benchmarks.watched_calls [--rate=1000] [--rounds=10] [--protocol=http|grpc]

One node sends HTTP or gRPC requests to another, in the `netns` world. Each has an ID that is followed.
A watched and an unwatched cluster take turns for one second each. The target is less than 1 ms more at the
median.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import statistics
import sys
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path

from splitbrain.harness.worlds.capabilities import REQUEST_FAULTS
from splitbrain.harness.worlds.netns.cluster import Netns

ADDED_MS_MAX = 1.0
ID = 123_456_789

HTTP_SERVER = r"""
import socket
listener = socket.create_server(("", 80))
while True:
    with listener.accept()[0] as connection:
        while connection.recv(4096):
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 200\r\n\r\n" + bytes(200))
"""
HTTP_CALLER = r"""
import socket, time
while (connection := socket.socket()).connect_ex(("n2", 80)):
    time.sleep(0.05)
def call(body):
    connection.sendall(b"POST /orders/1 HTTP/1.1\r\nHost: n2\r\nContent-Length: 100\r\n\r\n" + body)
    return connection.recv(4096)
"""
GRPC_SERVER = """
import concurrent.futures, grpc
methods = {"Order": grpc.unary_unary_rpc_method_handler(lambda request, context: bytes(200))}
handler = grpc.method_handlers_generic_handler("shop.Shop", methods)
server = grpc.server(concurrent.futures.ThreadPoolExecutor(1), [handler])
server.add_insecure_port("0.0.0.0:80")
server.start()
server.wait_for_termination()
"""
GRPC_CALLER = """
import grpc, socket
channel = grpc.insecure_channel(socket.gethostbyname("n2") + ":80", [("grpc.enable_http_proxy", 0)])
grpc.channel_ready_future(channel).result()
call = channel.unary_unary("/shop.Shop/Order")
"""
LOOP = """
import sys, time
rate, body, began, latencies = int(sys.argv[1]), sys.argv[2].encode().center(100), time.perf_counter(), []
for number in range(rate):
    time.sleep(max(0, began + number / rate - time.perf_counter()))
    sent = time.perf_counter()
    assert call(body)
    latencies.append(round(1000 * (time.perf_counter() - sent), 3))
print(latencies)
"""
PROGRAMS = {"http": (HTTP_SERVER, HTTP_CALLER + LOOP), "grpc": (GRPC_SERVER, GRPC_CALLER + LOOP)}


async def measure_latencies(rate: int, rounds: int, protocol: str = "http") -> dict[str, list[float]]:
    """Return the milliseconds of each request, without and with watching."""
    latencies: dict[str, list[float]] = {"unwatched": [], "watched": []}
    server, caller = PROGRAMS[protocol]
    async with AsyncExitStack() as stack:
        clusters = {}
        for name in latencies:
            world, directory = Netns(), Path(stack.enter_context(tempfile.TemporaryDirectory()))
            world.needed = frozenset([REQUEST_FAULTS] * (name == "watched"))
            clusters[name] = cluster = await world.open(("n1", "n2"), directory)
            stack.push_async_callback(cluster.close)
            await cluster.start("n2", [sys.executable, "-c", server], {})
            await cluster.follow_operation(ID)
        for name, cluster in [*clusters.items()] * rounds:
            done = await cluster.run("n1", [sys.executable, "-c", caller, str(rate), str(ID)])
            latencies[name] += json.loads(done.stdout)
        record = await clusters["watched"].fetch_calls(0.0)
        assert len(record["calls"]) + record["left_out"] == rate * rounds
        assert all((one["outcome"], one["request_ids"]) == ("ok", [ID]) for one in record["calls"])
    return latencies


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rate", type=int, default=1000, help="requests a second")
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--protocol", choices=PROGRAMS, help="the default is both")
    options = parser.parse_args()
    if options.rate < 2 or options.rounds < 1:
        parser.error("--rate must be at least 2, and --rounds at least 1")
    for protocol in [options.protocol] if options.protocol else PROGRAMS:
        print_table(protocol, asyncio.run(measure_latencies(options.rate, options.rounds, protocol)))


def print_table(protocol: str, latencies: dict[str, list[float]]) -> None:
    print(f"\n| {protocol} calls | median | 99th percentile |\n|---|--:|--:|")
    for name, some in latencies.items():
        print(
            f"| {name} | {statistics.median(some):.3f} ms | {statistics.quantiles(some, n=100)[-1]:.3f} ms |"
        )
    added = statistics.median(latencies["watched"]) - statistics.median(latencies["unwatched"])
    print(
        f"\nAdded to the median: {added:.3f} ms. The target is {'met' if added < ADDED_MS_MAX else 'missed'}."
    )


if __name__ == "__main__":
    main()
