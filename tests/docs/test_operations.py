"""docs/proconsul/operations.md: its commands do what the page says, in the page's order."""

from __future__ import annotations

import os
import re
import shlex
import signal
import ssl
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.addresses import subnet

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/proconsul/operations.md").read_text()

ADDRESSES = "127.0.0."
"""Of the page's servers. Here they are others each time, since the ports are always the same."""

BLOCK = re.compile(r"^```sh\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?", re.M | re.S)
"""Commands, and perhaps what they say."""

END = "--- end of a block ---"


class Shell:
    """One bash for the whole page, which ends at the first command that fails."""

    def __init__(self, directory: Path, addresses: str) -> None:
        self._addresses = addresses
        programs = directory / "bin"
        programs.mkdir(parents=True)
        proconsul = programs / "proconsul"
        python = shlex.join(["env", f"PYTHONPATH={ROOT}", sys.executable, "-m", "splitbrain.impl"])
        proconsul.write_text(f'#!/bin/sh\nexec {python} "$@"\n')
        proconsul.chmod(0o755)
        environment = {name: value for name, value in os.environ.items() if not name.startswith("CONSUL_")}
        self._bash = subprocess.Popen(
            ["bash", "-e", "-o", "pipefail"],
            cwd=directory,
            env=environment | {"PATH": f"{programs}:{os.environ['PATH']}"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )

    def run(self, block: str) -> str:
        """What it says."""
        assert self._bash.stdin is not None and self._bash.stdout is not None
        self._bash.stdin.write(f"{block.replace(ADDRESSES, self._addresses)}\necho '{END}'\n")
        self._bash.stdin.flush()
        said = ""
        for line in self._bash.stdout:
            if line.strip() == END:
                return said.replace(self._addresses, ADDRESSES)
            said += line
        raise AssertionError(f"a command has failed in:\n{block}\n{said}")

    def end(self) -> None:
        """With all that was started in it."""
        os.killpg(self._bash.pid, signal.SIGKILL)
        self._bash.communicate()


class Shop:
    """The page's application: writes without a pause, and asks another server when one is not there."""

    def __init__(self, directory: Path, servers: list[str], token: str) -> None:
        self._context = ssl.create_default_context(cafile=directory / "consul-agent-ca.pem")
        self._servers = servers
        self._token = token
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._write)
        self.written = 0
        self.failures: list[str] = []

    def __enter__(self) -> Shop:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join()

    def _write(self) -> None:
        number = 0
        while not self._over.is_set():
            number += 1
            self._put(f"/v1/kv/shop/{number}")

    def _put(self, path: str) -> None:
        """At the first server that is there."""
        for server in self._servers:
            request = urllib.request.Request(f"https://{server}:8501{path}", b"x", method="PUT")
            request.add_header("X-Consul-Token", self._token)
            try:
                urllib.request.urlopen(request, timeout=30, context=self._context).read()
            except urllib.error.HTTPError as error:
                self.failures.append(f"{path}: {error.read()!r}")
            except urllib.error.URLError as error:
                if isinstance(error.reason, ConnectionError | ssl.SSLError):
                    continue  # it has not come so far as to ask
                self.failures.append(f"{path}: {error}")
            except OSError as error:
                self.failures.append(f"{path}: {error}")
            self.written += 1
            return
        self.failures.append(f"{path}: nobody is there")


def blocks() -> Iterator[tuple[str, str, str]]:
    """Under which heading, the commands, and what they should say."""
    for section in re.split(r"^#+ ", PAGE, flags=re.M)[1:]:
        for commands, said in BLOCK.findall(section):
            yield section.partition("\n")[0], commands, said


def has_line(said: str, expected: str) -> bool:
    """With any text for "...", and any number of spaces."""
    pattern = r"\s+".join(re.escape(word).replace(r"\.\.\.", ".*") for word in expected.split())
    return re.search(f"^{pattern}$", re.sub(r"[ \t]+$", "", said, flags=re.M), re.M) is not None


@pytest.mark.nightly
def test_an_operators_day_is_as_the_page_tells_it(tmp_path: Path) -> None:
    addresses = f"{subnet()}."
    shell = Shell(tmp_path, addresses)
    try:
        for heading, commands, expected in blocks():
            if heading == "An upgrade":
                token = shell.run("echo $shop").strip()
                with Shop(tmp_path, [f"{addresses}{number}" for number in (1, 2, 4)], token) as shop:
                    said = shell.run(commands)
                assert shop.written > 100
                assert shop.failures == []
            else:
                said = shell.run(commands)
            for line in expected.splitlines():
                assert has_line(said, line), f"{heading}: no line {line!r} in:\n{said}"
    finally:
        shell.end()
