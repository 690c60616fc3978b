"""The checks of `ScriptedCluster.address` that every real world must pass, with redirecting_server.py."""

import os
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.commands import PYTEST, ROOT, run
from tests.support.privileges import require_root

SERVER = ROOT / "tests/support/redirecting_server.py"
PYTHON = str(Path(sys.executable).resolve())
_NOBODY = 65534
_FETCH = """
import os, socket, sys
os.setuid(int(sys.argv[3]))
with socket.socket() as sock:
    sock.connect((sys.argv[1].encode(), int(sys.argv[2])))
    sock.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
    print(sock.recv(12, socket.MSG_WAITALL).decode())
"""


_SCRIPT = """
import pytest
from tests.support.own_clients import check_other_user_is_refused, check_own_clients, fetch

@pytest.mark.splitbrain(**{options!r})
def test_own_clients(cluster):
    check_own_clients(cluster, 8080)
    check_other_user_is_refused(cluster.address(cluster.nodes[0], 8080))
{more}
"""


def write_portable_system(directory, python):
    """Write a system file for nodes that lack this machine's files, and return the marker's options."""
    code = f"exec(bytes.fromhex('{SERVER.read_bytes().hex()}'))"
    (directory / "server.toml").write_text(f'command = """{python} -c "{code}" """\nport = 8080\n')
    return {"system": "server.toml", "nodes": 2}


def run_checks_in_pytest(directory, prefix, options, more=""):
    """Run all checks as a user's scripted test. `more` continues its body."""
    (directory / "test_it.py").write_text(_SCRIPT.format(options=options, more=more))
    done = run([*prefix, *PYTEST], directory)
    assert done.returncode == 0 and "1 passed" in done.stdout, done.stdout + done.stderr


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


def _await_server(cluster, address):
    def try_fetch():
        with suppress(ConnectionRefusedError):
            return fetch(address)

    return cluster.wait_until(try_fetch)


def check_own_clients(cluster, port):
    first, second = cluster.nodes[:2]
    address = cluster.address(second, port)
    name = _await_server(cluster, address)
    assert name != _await_server(cluster, cluster.address(first, port))
    redirects = [f"name/{host}/{port}" for host in (second, socket.gethostbyname(second))]
    ways = [(address, ""), *((cluster.address(first, port), path) for path in redirects)]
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
    _await_server(cluster, address)
    assert [fetch(*way) for way in ways] == [name] * 3


def check_other_user_is_refused(address):
    require_root("connects as another user")
    assert _fetch_in_subprocess(address, 0).stdout == "HTTP/1.1 200\n"
    assert "ConnectionResetError" in _fetch_in_subprocess(address, _NOBODY).stderr
