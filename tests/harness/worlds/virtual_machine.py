"""Virtual machines of the tests' own: Debian 12 with its cloud kernel, in qemu.

Namespaces share the kernel, the clock and the modules of the machine that they are on. These have their own.

Making the first takes minutes: mmdebstrap installs a root file system, qemu boots it, and the booted machine
is kept with its disk in ~/.cache/splitbrain/machines, under a digest of all that it was made of. Every later
one goes on from there, within seconds. What it writes is gone with it.

Each has two networks, as with Vagrant on VirtualBox: one to this machine, where a port of 127.0.0.1 leads to
its SSH server, and a private one with the others. That one is a multicast group on the loopback interface: no
packet leaves this machine, and the machines find no Internet. Each ends with this process.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

CACHE = Path(os.environ.get("XDG_CACHE_HOME", "~/.cache")).expanduser() / "splitbrain" / "machines"
NETWORK = "192.168.56."
USER = "vagrant"
"""May become root by sudo, and has no other right."""

_BOOT_SECONDS = 400.0
"""Without the processor's help, on a busy machine."""
_GO_ON_SECONDS = 120.0

_PACKAGES = (
    *("linux-image-cloud-amd64", "systemd-sysv", "openssh-server", "sudo", "python3", "libnftables1"),
    *("iproute2", "initramfs-tools"),
)

_INSTALLED = rf"""
set -e
useradd --create-home --shell /bin/bash {USER}
echo '{USER} ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/{USER}
install -d -o {USER} -m 700 /home/{USER}/.ssh
printf '[Match]\nName=eth0\n[Network]\nAddress=10.0.2.15/24\n' >/etc/systemd/network/eth0.network
systemctl enable systemd-networkd
systemctl mask systemd-networkd-wait-online apt-daily.timer apt-daily-upgrade.timer
rm -f /etc/resolv.conf
"""
"""Done in the root file system, once the packages are there."""

_HARDWARE = (
    *("-cpu", "Westmere", "-m", "512", "-nodefaults", "-display", "none", "-no-reboot"),
    *("-append", "root=/dev/vda rw console=ttyS0 net.ifnames=0"),
    *("-device", "virtio-net-pci,netdev=outside", "-device", "virtio-net-pci,netdev=private"),
    # Machines that go on from one state would otherwise draw the same random numbers.
    *("-device", "vmgenid,guid=auto", "-device", "virtio-rng-pci"),
)

_PROGRAMS = {
    "qemu-system-x86_64": "qemu-system-x86",
    "mmdebstrap": "mmdebstrap",
    "mke2fs": "e2fsprogs",
    "ssh": "openssh-client",
}
"""What is needed here, and the package that has it."""


class VirtualMachines:
    """Machines of these names. Raises RuntimeError, with the reason, where there can be none."""

    def __init__(self, directory: Path, names: Sequence[str]) -> None:
        if lacking := [package for program, package in _PROGRAMS.items() if shutil.which(program) is None]:
            raise RuntimeError(f"virtual machines need more: sudo apt-get install {' '.join(lacking)}")
        self.names = tuple(names)
        image = first()
        self.key = directory / "key"
        shutil.copy(image / "key", self.key)
        group = "239." + ".".join(str(byte) for byte in os.urandom(3))
        self._machines: dict[str, _Machine] = {}
        try:
            for name in names:
                self._machines[name] = _Machine(image, directory / f"{name}.log", group, goes_on=True)
            for number, name in enumerate(names, 1):
                self._machines[name].go_on()
                self._await_ssh(name)
                self.on(name, _named(name, number))
        except BaseException:
            self.close()
            raise
        self.config = directory / "hosts"
        self.config.write_text("".join(self.settings(name) for name in names))

    def settings(self, name: str) -> str:
        """As `vagrant ssh-config` prints them."""
        return _settings(name, self._machines[name].port, self.key)

    def on(self, name: str, command: str) -> str:
        """Run a shell command there, as root; what it prints."""
        return _call(self._machines[name].port, self.key, command)

    def cut_power(self, name: str) -> None:
        """Stop the machine's processor and reset its hardware, without a word to its kernel."""
        machine = self._machines[name]
        machine.ask("stop")
        machine.ask("set-action", reboot="reset")
        machine.ask("system_reset")

    def boot(self, name: str) -> None:
        """Boot the machine after `cut_power`, with the address that it had."""
        self._machines[name].ask("cont")
        self._machines[name].await_ssh(_BOOT_SECONDS)
        self.on(name, _named(name, self.names.index(name) + 1))

    def _await_ssh(self, name: str) -> None:
        self._machines[name].await_ssh(_GO_ON_SECONDS)

    def close(self) -> None:
        for machine in self._machines.values():
            machine.end()


def _named(name: str, number: int) -> str:
    """What makes one of several machines that were one until now. Only its hardware's clock has gone on."""
    return f"""
        date --utc --set="$(cat /sys/class/rtc/rtc0/date) $(cat /sys/class/rtc/rtc0/time)" >/dev/null
        echo '127.0.0.1 localhost {name}' >/etc/hosts
        hostname {name}
        ip link set eth1 address 52:54:00:00:56:{number:02x}
        ip addr add {NETWORK}{number + 10}/24 dev eth1
        ip link set eth1 up
    """


def _settings(name: str, port: int, key: Path) -> str:
    return (
        f"Host {name}\n  HostName 127.0.0.1\n  User {USER}\n  Port {port}\n  UserKnownHostsFile /dev/null\n"
        f"  StrictHostKeyChecking no\n  PasswordAuthentication no\n  IdentityFile {key}\n"
        "  IdentitiesOnly yes\n  LogLevel FATAL\n\n"
    )


def _call(port: int, key: Path, command: str) -> str:
    with tempfile.NamedTemporaryFile("w") as settings:
        settings.write(_settings("machine", port, key))
        settings.flush()
        done = subprocess.run(
            ["ssh", "-F", settings.name, "machine", f"sudo sh -ec {shlex.quote(command)}"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


# --- One machine -------------------------------------------------------------------------------------------


class _Machine:
    """A qemu, spoken to by its machine protocol on its standard streams."""

    def __init__(self, image: Path, log: Path, group: str, *, goes_on: bool) -> None:
        """`group`: the multicast address that is its private network. `goes_on`: from the state that is kept
        with the image, once it is told to."""
        self._log = log
        command = ["qemu-system-x86_64", *_HARDWARE, "-accel", accelerator(), "-qmp", "stdio"]
        command += ["-kernel", str(image / "kernel"), "-initrd", str(image / "initrd")]
        overlay = "on" if goes_on else "off"
        command += ["-drive", f"file={image / 'disk'},format=raw,if=virtio,snapshot={overlay}"]
        command += ["-netdev", "user,id=outside,restrict=on,hostfwd=tcp:127.0.0.1:0-:22"]
        command += ["-netdev", f"socket,id=private,mcast={group}:5656,localaddr=127.0.0.1"]
        command += ["-serial", f"file:{log}"]
        if goes_on:
            command += ["-incoming", f"exec:cat {shlex.quote(str(image / 'state'))}"]
        self._process = subprocess.Popen(
            ["setpriv", "--pdeathsig=KILL", *command],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        self.ask("qmp_capabilities")
        said = self.ask("human-monitor-command", **{"command-line": "info usernet"})
        found = re.search(r"TCP\[HOST_FORWARD\]\s+\d+\s+127\.0\.0\.1\s+(\d+)", said)
        assert found, said
        self.port = int(found[1])
        """Of 127.0.0.1: leads to its SSH server."""

    def ask(self, command: str, **arguments: Any) -> Any:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(json.dumps({"execute": command, "arguments": arguments}).encode() + b"\n")
        self._process.stdin.flush()
        for line in self._process.stdout:
            answer = json.loads(line)
            assert "error" not in answer, answer
            if "return" in answer:
                return answer["return"]
        raise RuntimeError(f"qemu has ended, with status {self._process.wait()}")

    def go_on(self) -> None:
        """Once its state is loaded."""
        while self.ask("query-status")["status"] == "inmigrate":
            time.sleep(0.05)
        self.ask("cont")

    def save(self, state: Path) -> None:
        """Stop it for good, and keep what it is."""
        self.ask("stop")
        self.ask("migrate", uri=f"exec:cat >{shlex.quote(str(state))}")
        while (status := self.ask("query-migrate")["status"]) != "completed":
            assert status != "failed"
            time.sleep(0.05)

    def await_ssh(self, seconds: float) -> None:
        """qemu takes connections before there is anybody: the server has to greet."""
        deadline = time.monotonic() + seconds
        while True:
            try:
                with socket.create_connection(("127.0.0.1", self.port), timeout=seconds) as sock:
                    if sock.recv(4) == b"SSH-":
                        return
            except OSError:
                pass
            said = self._log.read_text(errors="replace")[-2000:]
            assert time.monotonic() < deadline, f"no SSH server after {seconds:g} s: {said}"
            time.sleep(0.2)

    def end(self) -> None:
        self._process.kill()
        self._process.communicate()


def accelerator() -> str:
    """KVM where the processor helps. A /dev/kvm without that emulates, and knows not every instruction."""
    helps = re.search(r"^flags\s*:.*\b(vmx|svm)\b", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return "kvm" if helps and os.access("/dev/kvm", os.R_OK | os.W_OK) else "tcg"


# --- What they all are at first ----------------------------------------------------------------------------


def first() -> Path:
    """The folder with disk, kernel, key and state of a booted machine, made if there is none: which takes ten
    minutes, and Debian's packages from the network."""
    version = subprocess.run(["qemu-system-x86_64", "--version"], capture_output=True, check=True).stdout
    made_of = (_PACKAGES, _INSTALLED, _HARDWARE, accelerator(), version)
    image = CACHE / hashlib.sha256(repr(made_of).encode()).hexdigest()[:16]
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # others may want it, too
        if not image.exists():
            if os.geteuid() != 0:
                raise RuntimeError("only root can make the first virtual machine")
            for old in CACHE.iterdir():
                if old.is_dir():
                    shutil.rmtree(old)
            new = CACHE / "new"
            new.mkdir()
            _install(new)
            _boot(new)
            new.rename(image)
    return image


def _install(image: Path) -> None:
    root = image / "root"
    include = f"--include={','.join(_PACKAGES)}"
    _run("mmdebstrap", "--quiet", "--variant=minbase", "--format=directory", include, "bookworm", str(root))
    _run("chroot", str(root), "sh", "-c", _INSTALLED)
    _run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(image / "key"))
    shutil.copy(image / "key.pub", root / f"home/{USER}/.ssh/authorized_keys")
    for name, pattern in (("kernel", "vmlinuz-*"), ("initrd", "initrd.img-*")):
        shutil.copy(next((root / "boot").glob(pattern)), image / name)
    _run("mke2fs", "-q", "-t", "ext4", "-d", str(root), str(image / "disk"), "2G")
    shutil.rmtree(root)


def _boot(image: Path) -> None:
    machine = _Machine(image, image / "log", "239.56.56.56", goes_on=False)
    try:
        machine.await_ssh(_BOOT_SECONDS)
        # The first command is the slow one: it fills caches that all machines then have.
        _call(machine.port, image / "key", "systemctl is-system-running --wait || true; python3 -c ''; sync")
        machine.save(image / "state")
    finally:
        machine.end()


def _run(*command: str) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{command[0]} failed: {done.stderr[-2000:]}")


if __name__ == "__main__":
    first()
