"""Hosts of the tests' own: a real sshd each, in a network, process ids and folders for itself.

They hang on a bridge in one more network namespace. A thread that enters it is to them what the harness is on
a machine of their network. Everything ends with this process.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from splitbrain import ROOT
from splitbrain.harness.worlds import linux
from tests.support.privileges import require_root

NETWORK = "198.18.77."
USER, STRANGER = "somebody", "stranger"
"""Exist on these hosts alone. The first may become root there by sudo."""

_START_SECONDS = 30.0

_HOST = r"""
set -e
hostname "$NAME"
# What a host has for itself. /etc is a copy: it has a user more. Nothing of the harness's own is here.
mkdir -p "$FOLDER/etc"
cp -a /etc/. "$FOLDER/etc"
mount --bind "$FOLDER/etc" /etc
for folder in /run /var/lib /var/cache $HIDDEN; do mount -t tmpfs tmpfs $folder; done
mkdir /run/sshd
install -m 644 "$KEY.pub" /run/sshd/keys
echo "127.0.1.1 $NAME" >>/etc/hosts
printf '%s:x:%s::/tmp:/bin/sh\n' "$USER_NAME" 4242:4242 "$STRANGER" 4243:4243 >>/etc/passwd
printf '%s:*:20000::::::\n' "$USER_NAME" "$STRANGER" >>/etc/shadow
echo "$USER_NAME ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/splitbrain-test
chmod 440 /etc/sudoers.d/splitbrain-test
ip link set lo up
until ip addr add "$ADDRESS/24" dev eth0 2>/dev/null; do sleep 0.01; done
ip link set eth0 up
exec /usr/sbin/sshd -D -e -f "$FOLDER/sshd_config"
"""

_SSHD = """
Port 22
HostKey {folder}/host_key
AuthorizedKeysFile /run/sshd/keys
StrictModes no
UsePAM no
PasswordAuthentication no
PermitRootLogin yes
PidFile none
MaxStartups 100
"""


class Lab:
    """Skips the test, with the reason, where there can be none."""

    def __init__(self, directory: Path, names: Sequence[str]) -> None:
        require_root("starts sshd on hosts of its own")
        for program in ("/usr/sbin/sshd", "ssh-keygen", "ip", "sudo"):
            if shutil.which(program) is None:
                pytest.skip(f"there is no {program}: sudo apt-get install openssh-server iproute2 sudo")
        self.names = tuple(names)
        self._directory = directory
        self.key = directory / "key"
        self.known_hosts = directory / "known_hosts"
        self._keygen(self.key)
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._hub = self._spawn("hub", ["--net", "sleep", "infinity"], {})
        self._in_hub("ip link set lo up; ip link add br0 type bridge; ip link set br0 up")
        self._in_hub(f"ip addr add {NETWORK}254/24 dev br0")
        try:
            for name in names:
                self.start(name)
        except BaseException:
            self.close()
            raise
        self.known_hosts.write_text("".join(self._known(name) for name in names))
        self.config = directory / "ssh_config"
        self.config.write_text("".join(self.settings(name) for name in names))

    def address(self, name: str) -> str:
        return f"{NETWORK}{self.names.index(name) + 1}"

    def settings(self, name: str, user: str = "root") -> str:
        """As `vagrant ssh-config` prints them."""
        return (
            f"Host {name}\n  HostName {self.address(name)}\n  User {user}\n  IdentityFile {self.key}\n"
            f"  UserKnownHostsFile {self.known_hosts}\n\n"
        )

    def start(self, name: str) -> None:
        """Have the host come up, and wait for its sshd."""
        folder = self._directory / name
        folder.mkdir(exist_ok=True)
        if not (folder / "host_key").exists():
            self._keygen(folder / "host_key")
        (folder / "sshd_config").write_text(_SSHD.format(folder=folder))
        environment = {
            "NAME": name,
            "FOLDER": str(folder),
            "KEY": str(self.key),
            "ADDRESS": self.address(name),
            "USER_NAME": USER,
            "STRANGER": STRANGER,
            "HIDDEN": " ".join(_of_the_harness()),
            "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
        }
        spaces = ["--net", "--mount", "--pid", "--uts", "--fork", "--kill-child", "--mount-proc"]
        outer = self._spawn(name, [*spaces, "sh", "-c", _HOST], environment)
        port = f"v{self.names.index(name)}"
        deadline = time.monotonic() + _START_SECONDS
        while not (inner := _child(outer.pid)):
            assert time.monotonic() < deadline
            time.sleep(0.005)
        self._in_hub(f"ip link add {port} type veth peer name eth0 netns {inner}")
        self._in_hub(f"ip link set {port} master br0 up")
        while self._in_hub(f"exec 3<>/dev/tcp/{self.address(name)}/22", check=False):
            assert time.monotonic() < deadline and outer.poll() is None, self.log(name)
            time.sleep(0.01)

    def stop(self, name: str) -> None:
        """As if its plug were pulled."""
        process = self._processes[name]
        process.kill()
        process.wait()
        self._in_hub(f"ip link del v{self.names.index(name)}", check=False)
        self._in_hub("ip neigh flush dev br0")  # it comes back with another address of the hardware

    def log(self, name: str) -> str:
        return (self._directory / f"{name}.log").read_text(errors="replace")

    def on(self, name: str, command: str) -> str:
        """Run a shell command on the host, past SSH; what it prints."""
        spaces = ["--net", "--mount", "--pid", "--uts"]
        done = subprocess.run(
            ["nsenter", f"--target={self.pid(name)}", *spaces, "sh", "-c", command],
            capture_output=True,
            text=True,
            check=False,
        )
        return done.stdout + done.stderr

    def pid(self, name: str) -> int:
        """Of a process on the host."""
        pid = _child(self._processes[name].pid)
        assert pid is not None
        return pid

    def inside(self, command: Sequence[str]) -> list[str]:
        """The command, run on a machine of the hosts' network."""
        return ["nsenter", f"--net=/proc/{self._hub.pid}/ns/net", *command]

    def enter(self) -> None:
        """Have the calling thread live on that machine from now on."""
        network = os.open(f"/proc/{self._hub.pid}/ns/net", os.O_RDONLY)
        linux.setns(network, linux.CLONE_NEWNET)
        os.close(network)

    def close(self) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()

    def _spawn(self, name: str, words: Sequence[str], environment: dict[str, str]) -> subprocess.Popen[bytes]:
        with (self._directory / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(
                ["setpriv", "--pdeathsig=KILL", "unshare", *words],
                env={**os.environ, **environment},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self._processes[name] = process
        own = os.readlink("/proc/self/ns/net")
        while os.readlink(f"/proc/{process.pid}/ns/net") == own:
            time.sleep(0.005)
        return process

    def _in_hub(self, command: str, check: bool = True) -> int:
        done = subprocess.run(self.inside(["bash", "-c", command]), capture_output=True, check=False)
        assert not (check and done.returncode), done.stderr
        return done.returncode

    def _known(self, name: str) -> str:
        kind, key, *_ = (self._directory / name / "host_key.pub").read_text().split()
        return f"{self.address(name)} {kind} {key}\n"

    def _keygen(self, path: Path) -> None:
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(path)], check=True)


def _of_the_harness() -> list[str]:
    """Folders that it has for itself, and what root's shell would do first."""
    folders = sorted({"/root", str(ROOT), sys.prefix, sys.base_prefix} - {"/usr"})
    return [one for one in folders if not any(one.startswith(f"{other}/") for other in folders)]


def _child(pid: int) -> int | None:
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return int(children[0]) if children else None
