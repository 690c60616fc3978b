"""A Docker engine of the tests' own, in a network and with images of its own.

An engine changes its machine's firewall, and other tests' bridges need that as it is. So this one is alone in
a network namespace. A thread that enters it is to the engine what the harness is on the engine's machine;
any other sees it as one that is elsewhere: it has the socket, and no way to the nodes.
"""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from splitbrain.harness.worlds import linux
from tests.support.privileges import require_root

START_SECONDS = 60.0


class PrivateEngine:
    """Raises RuntimeError, with the reason, where none can be started."""

    def __init__(self, directory: Path) -> None:
        require_root("starts dockerd")
        if shutil.which("dockerd") is None:
            raise RuntimeError("there is no dockerd: sudo apt-get install docker.io")
        self.url = f"unix://{directory}/socket"
        self._log = directory / "log"
        # On a disk, the engine waits for a flush of each layer and each change of a container.
        (images := directory / "data-root").mkdir(exist_ok=True)
        start = f'ip link set lo up; mount -t tmpfs tmpfs {shlex.quote(str(images))}; exec dockerd "$@"'
        options = [f"--{name}={directory}/{name}" for name in ("data-root", "exec-root", "pidfile")]
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(
                # It ends with this process, and its mounts with it.
                [
                    "setpriv",
                    "--pdeathsig=TERM",
                    "unshare",
                    "--net",
                    "--mount",
                    "sh",
                    "-c",
                    start,
                    "sh",
                    *options,
                    f"--host={self.url}",
                ],
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        deadline = time.monotonic() + START_SECONDS
        while self.docker("version").returncode != 0:
            if self._process.poll() is not None or time.monotonic() > deadline:
                self.close()
                raise RuntimeError(f"dockerd does not start here: {self._log.read_text()[-1000:]}")
            time.sleep(0.1)

    def docker(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Run the `docker` command."""
        command = ["docker", f"--host={self.url}", *words]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def inside(self, command: Sequence[str]) -> list[str]:
        """The command, run on the engine's machine."""
        return ["nsenter", f"--net=/proc/{self._process.pid}/ns/net", *command]

    def locate(self, path: str) -> Path:
        """Return where the caller finds a path of the engine, which has its own mounts."""
        return Path(f"/proc/{self._process.pid}/root{path}")

    def enter(self) -> None:
        """Have the calling thread live on the engine's machine from now on."""
        network = os.open(f"/proc/{self._process.pid}/ns/net", os.O_RDONLY)
        linux.setns(network, linux.CLONE_NEWNET)
        os.close(network)

    def left(self) -> list[str]:
        """All containers, and all networks that somebody made."""
        containers = self.docker("ps", "--all", "--format={{.Names}}").stdout
        networks = self.docker("network", "ls", "--filter=type=custom", "--format={{.Name}}").stdout
        return sorted([*containers.split(), *networks.split()])

    def running(self) -> set[str]:
        return set(self.docker("ps", "--format={{.Names}}").stdout.split())

    def await_running(self, names: set[str], seconds: float = 30.0) -> None:
        """Wait until these containers run and no others."""
        deadline = time.monotonic() + seconds
        while (running := self.running()) != names:
            assert time.monotonic() < deadline, f"{running} run instead of {names}"
            time.sleep(0.1)

    def close(self) -> None:
        self._process.send_signal(signal.SIGTERM)
        self._process.wait(60)
