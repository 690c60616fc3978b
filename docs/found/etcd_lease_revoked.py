"""Show that etcd revokes a lease that is kept alive, after a former leader resumes from a pause.

    python3 etcd_lease_revoked.py /path/to/etcd [ROUNDS]

It needs only Python's standard library, and runs three members on 127.0.0.1. The exit code is 1 if a lease
was lost.
"""

# ruff: noqa: T201

import json
import signal
import socket
import subprocess
import sys
import tempfile
import time
from itertools import pairwise
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

TTL = 4
PAUSE = 6.0
OPENER = build_opener(ProxyHandler({}))


def call(url, method, request):
    with OPENER.open(f"{url}/v3/{method}", json.dumps(request).encode(), timeout=0.3) as response:
        return json.loads(response.readline())


def find_free_urls(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    urls = [f"http://127.0.0.1:{one.getsockname()[1]}" for one in sockets]
    for one in sockets:
        one.close()
    return urls


def await_leader(urls):
    for _ in range(300):
        try:
            states = [call(url, "maintenance/status", {}) for url in urls]
            (leader,) = {state["leader"] for state in states}
            return [state["header"]["member_id"] for state in states].index(leader)
        except (OSError, KeyError, ValueError):
            time.sleep(0.1)
    sys.exit("no leader was elected")


def keep_alive(url, lease, seconds, renewed):
    """Renew the lease for so long, and append the time of each success. Return False if it is gone."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        try:
            if "TTL" not in call(url, "lease/keepalive", {"ID": lease})["result"]:
                return False
            renewed.append(time.monotonic())
        except (OSError, KeyError):
            pass  # there is no leader at the moment
        time.sleep(0.1)
    return True


def is_lease_lost(urls, members, directory):
    """Pause the leader once, while a lease is renewed through a follower."""
    leader = await_leader(urls)
    follower, log = urls[leader - 1], Path(directory, f"{leader}.log")
    lease, renewed = call(follower, "lease/grant", {"TTL": TTL})["ID"], [time.monotonic()]
    members[leader].send_signal(signal.SIGSTOP)
    is_alive = keep_alive(follower, lease, PAUSE, renewed)
    logged, resumed = log.stat().st_size, time.monotonic()
    members[leader].send_signal(signal.SIGCONT)
    if not is_alive or keep_alive(follower, lease, 1.5, renewed):
        return False
    gap = max(later - earlier for earlier, later in pairwise(renewed))
    print(f"LOST {time.monotonic() - resumed:.2f} s after the former leader resumed.")
    print(f"TTL {TTL} s, longest gap between renewals {gap:.2f} s. The former leader logged:")
    for line in log.read_bytes()[logged:].decode().splitlines():
        if "checking leadership" in line or "became follower" in line:
            print("   ", line[:200])
    return gap < TTL


def main(program, rounds="30"):
    addresses, members = find_free_urls(6), []
    urls, peers = addresses[:3], addresses[3:]
    with tempfile.TemporaryDirectory() as directory:
        try:
            for name, (url, peer) in enumerate(zip(urls, peers, strict=True)):
                flags = {
                    "name": name,
                    "data-dir": f"{directory}/{name}",
                    "listen-client-urls": url,
                    "advertise-client-urls": url,
                    "listen-peer-urls": peer,
                    "initial-advertise-peer-urls": peer,
                    "initial-cluster": ",".join(f"{other}={one}" for other, one in enumerate(peers)),
                    "log-level": "debug",
                }
                with open(f"{directory}/{name}.log", "w") as log:
                    command = [program, *(f"--{flag}={value}" for flag, value in flags.items())]
                    members.append(subprocess.Popen(command, stderr=log))
            for number in range(1, int(rounds) + 1):
                print(f"round {number}", flush=True)
                if is_lease_lost(urls, members, directory):
                    return 1
            return 0
        finally:
            for member in members:
                member.kill()
                member.wait()


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
