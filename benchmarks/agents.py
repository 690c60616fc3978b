"""Measure the cost of an idle agent, and how fast a gossip pool forms and detects a dead member.

    python benchmarks/agents.py [--agents=100] [--seconds=30] [--kinds=proconsul,serf]

Compares proconsul with Serf (`serf` on PATH). All agents are processes on loopback addresses, started at
once. proconsul has three servers, and the rest are client agents; Serf's agents are all alike. Convergence is
read from the agents' own member lists. Traffic is measured on the loopback interface and includes Raft's, so
nothing else should use that interface.
"""

from __future__ import annotations

import argparse
import json
import os
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Any

import msgpack
from _cluster import PROCONSUL, request

SERVERS = 3
RPC_PORT = 7373
WAIT_SECONDS = 180.0


def proconsul(address: str, addresses: list[str], home: Path) -> list[str]:
    """Write a proconsul agent's configuration, and return its command line."""
    servers = addresses[:SERVERS]
    config: dict[str, Any] = {
        "node_name": address,
        "bind_addr": address,
        "client_addr": address,
        "data_dir": str(home / "data"),
        "retry_join": servers,
    }
    if address in servers:
        config |= {"server": True, "bootstrap_expect": SERVERS}
    (home / "config.json").write_text(json.dumps(config))
    return [*PROCONSUL.split(), "agent", "-config-file", str(home / "config.json")]


def known_to_proconsul(address: str) -> int:
    """Return the number of members that the proconsul agent considers alive."""
    status, body = request(address, "GET", "/v1/agent/members")
    return sum(member["Status"] == 1 for member in json.loads(body)) if status == 200 else 0


def serf(address: str, addresses: list[str], home: Path) -> list[str]:
    """Return the command line of a Serf agent."""
    joins = [f"-retry-join={other}" for other in addresses[:SERVERS] if other != address]
    rpc = f"-rpc-addr={address}:{RPC_PORT}"
    return ["serf", "agent", f"-node={address}", f"-bind={address}", rpc, "-retry-interval=1s", *joins]


def known_to_serf(address: str) -> int:
    """Return the number of members that the Serf agent considers alive, queried over its RPC protocol."""
    try:
        with socket.create_connection((address, RPC_PORT), 1.0) as connection:
            for message in (
                {"Command": "handshake", "Seq": 0},
                {"Version": 1},
                {"Command": "members", "Seq": 1},
            ):
                connection.sendall(msgpack.packb(message))
            unpacker = msgpack.Unpacker(strict_map_key=False, unicode_errors="surrogateescape")
            while received := connection.recv(1 << 16):
                unpacker.feed(received)
                for message in unpacker:
                    if "Members" in message:
                        return sum(member["Status"] == "alive" for member in message["Members"])
    except OSError:
        pass
    return 0


Command = Callable[[str, list[str], Path], list[str]]
Known = Callable[[str], int]
KINDS: dict[str, tuple[Command, Known]] = {
    "proconsul": (proconsul, known_to_proconsul),
    "serf": (serf, known_to_serf),
}


def measure(kind: str, agents: int, seconds: float) -> Iterator[tuple[str, str]]:
    """Yield each metric's name and formatted value as soon as it is measured."""
    command, known = KINDS[kind]
    net = f"127.{secrets.randbelow(239) + 16}.{secrets.randbelow(256)}"
    addresses = [f"{net}.{number}" for number in range(1, agents + 1)]
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="splitbrain-benchmark-")))
        began = time.monotonic()
        processes: dict[str, subprocess.Popen[bytes]] = {}

        def start(address: str) -> None:
            home = directory / address
            home.mkdir()
            log = stack.enter_context((home / "log").open("wb"))
            process = subprocess.Popen(command(address, addresses, home), stdout=log, stderr=log)
            stack.callback(end, process)
            processes[address] = process

        for address in addresses:
            start(address)
        yield "all know all after", f"{converge(addresses, known, agents) - began:.1f} s"

        time.sleep(seconds / 3)  # let the gossip about the joins die down
        bytes_before, cpu_before = loopback_bytes(), cpu_seconds(processes)
        time.sleep(seconds)
        cpu = {address: after - cpu_before[address] for address, after in cpu_seconds(processes).items()}
        sent = loopback_bytes() - bytes_before
        ordinary = addresses[SERVERS:]
        yield "processor time of an idle agent", f"{median(cpu[a] for a in ordinary) / seconds:.2%}"
        yield "memory of an idle agent", f"{median(memory(processes[a]) for a in ordinary) / 1e6:.0f} MB"
        yield "traffic of an agent", f"{sent / seconds / agents / 1000:.2f} kB/s"

        killed = addresses.pop()
        began = time.monotonic()
        end(processes[killed])
        yield "all miss a dead one after", f"{converge(addresses, known, agents - 1) - began:.1f} s"

        began = time.monotonic()
        start(f"{net}.{agents + 1}")
        yield (
            "the first three see a new one after",
            f"{converge(addresses[:SERVERS], known, agents) - began:.2f} s",
        )


def converge(addresses: list[str], known: Known, members: int) -> float:
    """Wait until every agent sees exactly `members` live members, and return the monotonic time."""
    waiting = list(addresses)
    deadline = time.monotonic() + WAIT_SECONDS
    while waiting:
        waiting = [address for address in waiting if known(address) != members]
        if time.monotonic() > deadline:
            raise SystemExit(f"{len(waiting)} agents do not know {members} members, first {waiting[0]}")
        time.sleep(0.01 if len(addresses) <= SERVERS else 0.05)
    return time.monotonic()


def end(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    process.wait()


def cpu_seconds(processes: dict[str, subprocess.Popen[bytes]]) -> dict[str, float]:
    """Return each process's CPU time so far."""
    ticks = os.sysconf("SC_CLK_TCK")
    stats = {
        address: Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
        for address, process in processes.items()
    }
    return {address: (int(fields[11]) + int(fields[12])) / ticks for address, fields in stats.items()}


def memory(process: subprocess.Popen[bytes]) -> int:
    """Return the process's proportional set size (PSS) in bytes."""
    rollup = Path(f"/proc/{process.pid}/smaps_rollup").read_text()
    return next(int(line.split()[1]) for line in rollup.splitlines() if line.startswith("Pss:")) * 1024


def loopback_bytes() -> int:
    """Return the number of bytes sent on the loopback interface so far."""
    lines = Path("/proc/net/dev").read_text().splitlines()
    return next(int(line.split()[9]) for line in lines if line.strip().startswith("lo:"))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--agents", type=int, default=100, help="more than three, at most 250")
    parser.add_argument("--seconds", type=float, default=30.0, help="of watching idle agents")
    parser.add_argument("--kinds", default=",".join(KINDS), help="by comma")
    options = parser.parse_args()
    if not SERVERS < options.agents <= 250:
        parser.error(f"--agents={options.agents}: more than {SERVERS}, and at most 250")
    kinds = options.kinds.split(",")
    if unknown := set(kinds) - set(KINDS):
        parser.error(f"--kinds: {', '.join(sorted(unknown))}; there are {', '.join(KINDS)}")
    if "serf" in kinds and shutil.which("serf") is None:
        sys.stderr.write("serf is not on PATH: proconsul alone\n")
        kinds.remove("serf")
    for kind in kinds:
        print(f"{kind}, {options.agents} agents", flush=True)
        for what, figure in measure(kind, options.agents, options.seconds):
            print(f"    {what:<37}{figure}", flush=True)


if __name__ == "__main__":
    main()
