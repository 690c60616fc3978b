"""The checks of `ScriptedCluster.address` that every real world must pass, with redirecting_server.py."""

import os
import socket
import subprocess
import sys
import urllib.error
import urllib.request

import pytest

from tests.support.privileges import require_root

_NOBODY = 65534
_FETCH = """
import os, socket, sys
os.setuid(int(sys.argv[3]))
with socket.socket() as sock:
    sock.connect((sys.argv[1].encode(), int(sys.argv[2])))
    sock.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
    print(sock.recv(12, socket.MSG_WAITALL).decode())
"""


def fetch(address, path="", timeout=30):
    """Return the body after any redirects. Raises the socket's own error."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(f"http://{address}/{path}", timeout=timeout) as response:
            return response.read().decode()
    except urllib.error.URLError as error:
        raise error.reason from None


def _fetch_in_subprocess(address, user):
    command = [sys.executable, "-c", _FETCH, *map(str, (*address, user))]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)


def check_own_clients(cluster, port):
    first, second = cluster.nodes[:2]
    address = cluster.address(second)
    name = fetch(address)
    assert name != fetch(cluster.address(first))
    redirects = [f"name/{host}/{port}" for host in (second, socket.gethostbyname(second))]
    ways = [(address, ""), *((cluster.address(first), path) for path in redirects)]
    assert [fetch(*way) for way in ways] == [name] * 3
    assert _fetch_in_subprocess(address, os.geteuid()).stdout == "HTTP/1.1 200\n"
    with cluster.pause(second):
        for way in ways:
            with pytest.raises(TimeoutError):
                fetch(*way, timeout=0.5)
    with cluster.kill(second):
        for way in ways:
            with pytest.raises(ConnectionRefusedError):
                fetch(*way)
        assert "ConnectionResetError" in _fetch_in_subprocess(address, os.geteuid()).stderr
    cluster.wait_for_recovery()
    assert [fetch(*way) for way in ways] == [name] * 3


def check_other_user_is_refused(address):
    require_root("connects as another user")
    assert _fetch_in_subprocess(address, 0).stdout == "HTTP/1.1 200\n"
    assert "ConnectionResetError" in _fetch_in_subprocess(address, _NOBODY).stderr
