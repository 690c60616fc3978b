"""Measure a large store: write latency while clients list all keys, and the restart time of a follower.

    python benchmarks/lists.py [--keys=100000] [--clients=4] [--seconds=10] [--pause=35]

Writes are sequential, on their own connection to the leader, which also serves the lists. A follower has
restarted when a stale read from it returns the last key written. That time is compared with a restart on an
empty store.
"""

from __future__ import annotations

import argparse
import base64
import http.client
import json
import multiprocessing
import statistics
import time
from multiprocessing.synchronize import Event

from _cluster import HTTP_PORT, LocalCluster

AT_A_TIME = 128


def fill(address: str, keys: int) -> None:
    """Write the keys list/0, list/1, ... with values of 20 bytes."""
    connection = http.client.HTTPConnection(address, HTTP_PORT)
    value = base64.b64encode(bytes(20)).decode()
    for start in range(0, keys, AT_A_TIME):
        names = range(start, min(keys, start + AT_A_TIME))
        operations = [{"KV": {"Verb": "set", "Key": f"list/{name}", "Value": value}} for name in names]
        connection.request("PUT", "/v1/txn", json.dumps(operations))
        answer = connection.getresponse()
        assert answer.status == 200, answer.read()
        answer.read()


def list_all(address: str, over: Event) -> None:
    connection = http.client.HTTPConnection(address, HTTP_PORT)
    while not over.is_set():
        connection.request("GET", "/v1/kv/list/?recurse")
        connection.getresponse().read()


def write(address: str, seconds: float) -> list[float]:
    """Write sequentially for `seconds`, and at least twice. Return the latencies in milliseconds."""
    connection = http.client.HTTPConnection(address, HTTP_PORT)
    latencies: list[float] = []
    end = time.perf_counter() + seconds
    while (begun := time.perf_counter()) < end or len(latencies) < 2:
        connection.request("PUT", "/v1/kv/other", str(begun))
        connection.getresponse().read()
        latencies.append((time.perf_counter() - begun) * 1000)
    return latencies


def seconds_until_back(cluster: LocalCluster, address: str, path: str) -> float:
    begun = time.perf_counter()
    cluster.start(address)
    while True:
        connection = http.client.HTTPConnection(address, HTTP_PORT, timeout=1)
        try:
            connection.request("GET", path)
            if connection.getresponse().status == 200:
                return time.perf_counter() - begun
        except OSError:
            pass
        finally:
            connection.close()
        time.sleep(0.005)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--clients", type=int, default=4)
    parser.add_argument("--seconds", type=float, default=10.0)
    parser.add_argument(
        "--pause", type=float, default=35.0, help="seconds after which the keys are in a snapshot"
    )
    options = parser.parse_args()
    with LocalCluster(3) as cluster:
        leader = cluster.leader(cluster.addresses[0])
        empty = seconds_until_served(cluster, leader)
        fill(leader, options.keys)
        alone = write(leader, options.seconds / 4)
        over = multiprocessing.Event()
        readers = [
            multiprocessing.Process(target=list_all, args=(leader, over)) for _ in range(options.clients)
        ]
        for reader in readers:
            reader.start()
        time.sleep(1)
        beside = write(leader, options.seconds)
        over.set()
        for reader in readers:
            reader.join()
        fresh = seconds_until_served(cluster, leader)
        time.sleep(options.pause)
        full = seconds_until_served(cluster, leader)
    print(f"{options.keys:,} keys, {options.clients} clients that list them")
    for name, latencies in (("PUT alone", alone), ("PUT beside them", beside)):
        p50, p99 = statistics.median(latencies), statistics.quantiles(latencies, n=100)[-1]
        print(f"{name:16} p50 {p50:7.1f} ms   p99 {p99:7.1f} ms   {len(latencies):,} writes")
    print(f"a follower is back after {full:.2f} s, after {fresh:.2f} s if all was written just now,")
    print(f"and after {empty:.2f} s with an empty store")


def seconds_until_served(cluster: LocalCluster, leader: str) -> float:
    """Kill a follower, write a key, and restart it. Return the seconds until it serves that key."""
    follower = next(address for address in cluster.addresses if address != leader)
    cluster.kill(follower)
    name = f"mark-{time.time_ns()}"
    connection = http.client.HTTPConnection(leader, HTTP_PORT)
    connection.request("PUT", f"/v1/kv/{name}", "x")
    connection.getresponse().read()
    return seconds_until_back(cluster, follower, f"/v1/kv/{name}?stale")


if __name__ == "__main__":
    main()
