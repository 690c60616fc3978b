"""Advice that fits the machine: a container, WSL, Ubuntu, macOS or Windows, and pip, pipx or uv.

Every message that tells the user to install or allow something takes its command from here. This module
imports nothing from splitbrain, and also runs on the hosts of the ssh world.
"""

from __future__ import annotations

import errno
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from importlib.util import find_spec
from pathlib import Path

_SECCOMP = "--security-opt seccomp=unconfined"
_SYSTEM_PATHS = "--security-opt systempaths=unconfined"
_APP_ARMOR = "--security-opt apparmor=unconfined"
_CAP_SETFCAP = 31
_USERNS_SETTING = "kernel.apparmor_restrict_unprivileged_userns"

_SYSTEM_NAMES = {"darwin": "macOS", "win32": "Windows"}


@dataclass(frozen=True, kw_only=True)
class Machine:
    """The facts on which a remedy depends. The defaults describe an ordinary user on Debian."""

    system: str = "linux"
    """The value of `sys.platform`."""
    is_root: bool = False
    has_apt: bool = True
    is_container: bool = False
    is_wsl: bool = False
    """Whether the kernel is that of WSL, as it also is in Docker Desktop for Windows."""
    has_seccomp_filter: bool = False
    has_masked_proc: bool = False
    """Whether mounts hide parts of /proc. The kernel then refuses to mount a new one in a user namespace."""
    is_confined_by_app_armor: bool = False
    lacks_setfcap: bool = False
    """Whether this is root without CAP_SETFCAP, which it needs to map itself into a user namespace."""
    restricts_user_namespaces: bool = False
    """Whether AppArmor takes the capabilities from unprivileged user namespaces, as on Ubuntu 24.04."""
    forbids_user_namespaces: bool = False
    """Whether Debian's switch for unprivileged user namespaces is off."""


@cache
def detect_machine() -> Machine:
    """Return this machine's facts. A process that enters a user namespace must call this before it does."""
    return read_machine(Path("/")) if sys.platform == "linux" else Machine(system=sys.platform, has_apt=False)


def read_machine(root: Path) -> Machine:
    """Return the facts of the Linux whose files are below `root`."""

    def read(path: str) -> str:
        try:
            return (root / path).read_text(errors="replace").strip()
        except OSError:
            return ""

    # Hosts mount binfmt_misc and nfsd below /proc too, but on directories that are always empty.
    masked = r"^(\S+ ){4}/proc/(kcore|keys|sys|sysrq-trigger|timer_list) "
    has_masked_proc = bool(re.search(masked, read("proc/self/mountinfo"), re.MULTILINE))
    markers = (".dockerenv", "run/.containerenv", "run/systemd/container", "run/secrets/kubernetes.io")
    is_wsl = "microsoft" in read("proc/sys/kernel/osrelease").lower()
    # systemd calls WSL itself a container.
    has_marker = any(os.path.exists(root / one) and read(one) != "wsl" for one in markers)
    profile = read("proc/self/attr/apparmor/current") or read("proc/self/attr/current")
    status = read("proc/self/status")
    capabilities = re.search(r"^CapEff:\s*(\w+)", status, re.MULTILINE)
    may_set_capabilities = capabilities is None or int(capabilities[1], 16) >> _CAP_SETFCAP & 1
    return Machine(
        is_root=os.geteuid() == 0,
        has_apt=os.path.exists(root / "usr/bin/apt-get"),
        is_container=has_marker or has_masked_proc or "KUBERNETES_SERVICE_HOST" in os.environ,
        is_wsl=is_wsl,
        has_seccomp_filter=bool(re.search(r"^Seccomp:\s*2", status, re.MULTILINE)),
        has_masked_proc=has_masked_proc,
        is_confined_by_app_armor=profile.endswith("(enforce)"),
        lacks_setfcap=os.geteuid() == 0 and not may_set_capabilities,
        restricts_user_namespaces=read(f"proc/sys/{_USERNS_SETTING.replace('.', '/')}") == "1",
        forbids_user_namespaces=read("proc/sys/kernel/unprivileged_userns_clone") == "0",
    )


# --- Installing --------------------------------------------------------------------------------------------


def suggest_python_install(*requirements: str) -> str:
    """Return the command that installs libraries into the environment of this Python."""
    environment, join = Path(sys.prefix), subprocess.list2cmdline if os.name == "nt" else shlex.join
    if (environment / "pipx_metadata.json").exists():
        return join(["pipx", "inject", environment.name, *requirements])
    pip = join([sys.executable, "-m", "pip", "install", *requirements])
    if find_spec("pip") is not None:
        return pip
    # `uv tool install --with` would look splitbrain up on PyPI, where it is not.
    if (environment / "uv-receipt.toml").exists() or shutil.which("uv"):
        return join(["uv", "pip", "install", *requirements, "--python", sys.executable])
    return f"{join([sys.executable, '-m', 'ensurepip'])} && {pip}"


def suggest_package_install(*packages: str) -> str:
    """Say how to get these packages of Debian."""
    machine, names = detect_machine(), " ".join(packages)
    if not machine.has_apt:
        return f"install this system's equivalent of Debian's {names}"
    if not machine.is_container:
        return _format_as_root(f"apt-get install {names}")
    # An image has no package lists, and nobody can answer a question during its build.
    command = f"apt-get update && apt-get install -y {names}"
    if machine.is_root:
        return command
    return f"add it to PACKAGES for splitbrain's image, or to your own image as root: {command}"


# --- The kernel --------------------------------------------------------------------------------------------


def _format_as_root(command: str) -> str:
    return command if detect_machine().is_root else f"sudo {command}"


def suggest_kernel_command(command: str) -> str:
    """Say how to run a command that changes the kernel, which a container shares with its host."""
    if detect_machine().is_container:
        return f"on the container's host, sudo {command}"
    return _format_as_root(command)


def suggest_kernel_modules(*modules: str) -> str:
    """Say how to get these modules of the kernel."""
    advice = suggest_kernel_command(" ".join(["modprobe -a" if modules[1:] else "modprobe", *modules]))
    if detect_machine().is_wsl:
        return f"{advice}; if WSL's kernel lacks one, run `wsl --update` and `wsl --shutdown` in Windows"
    return advice


def explain_missing_linux(subject: str) -> str | None:
    """Return the cause and, in a second line, the remedy, unless this is Linux."""
    system = detect_machine().system
    if system == "linux":
        return None
    place = "WSL 2 or a Linux container" if system == "win32" else "a Linux container"
    return (
        f"{subject} needs Linux, and this is {_SYSTEM_NAMES.get(system, system)}\n"
        f"For real processes, run splitbrain in {place} (docs/how-to/container.md).\n"
        "Worlds that remain: sim (--world)."
    )


def _list_missing_container_flags(machine: Machine) -> dict[str, str]:
    """Return each flag of `docker run` that the container still needs, with the obstacle that it removes."""
    rows = (
        (machine.has_seccomp_filter, _SECCOMP, "a seccomp filter"),
        (machine.has_masked_proc, _SYSTEM_PATHS, "a masked /proc"),
        (machine.is_confined_by_app_armor, _APP_ARMOR, "an AppArmor profile"),
        (machine.lacks_setfcap, "--cap-add SETFCAP", "no CAP_SETFCAP"),
    )
    return {flag: obstacle for is_needed, flag, obstacle in rows if is_needed}


def explain_refused_namespace(error: int | None) -> tuple[str, str]:
    """Return the likely reason why the kernel refused a namespace or a mount with this errno, and the remedy.

    The reason is a clause, or "" if none is known.
    """
    machine = detect_machine()
    flags = _list_missing_container_flags(machine)
    if error in (errno.ENOSPC, errno.EUSERS):
        command = "sysctl user.max_user_namespaces=10000 user.max_net_namespaces=10000"
        return "a limit on their number is reached", f"Raise it: {suggest_kernel_command(command)}"
    # A seccomp filter may also return ENOSYS.
    if error == errno.EINVAL or (error == errno.ENOSYS and not machine.has_seccomp_filter):
        remedy = "Use WSL 2: wsl --set-version DISTRIBUTION 2" if machine.is_wsl else "Use another kernel."
        return "it was built without these namespaces", remedy
    reasons, remedies = [], []
    if flags and machine.is_container:
        reasons.append(f"the container has {' and '.join(flags.values())}")
        remedies.append(f"Start the container with {' '.join(flags)}")
    # A container's root lacks CAP_SYS_ADMIN, so the kernel treats it as an ordinary user.
    if machine.is_container or not machine.is_root:
        for applies, reason, setting in (
            (
                machine.forbids_user_namespaces,
                "user namespaces are turned off",
                "kernel.unprivileged_userns_clone=1",
            ),
            (machine.restricts_user_namespaces, "AppArmor restricts user namespaces", f"{_USERNS_SETTING}=0"),
        ):
            if applies:
                reasons.append(reason)
                remedies.append(f"Allow user namespaces: {suggest_kernel_command(f'sysctl {setting}')}")
    if reasons:
        return ", and ".join(reasons), "\n".join(remedies)
    if flags:
        advice = f"Run it outside this sandbox. A container needs {_SECCOMP} {_SYSTEM_PATHS} {_APP_ARMOR}"
        return f"this process has {' and '.join(flags.values())}", advice
    return "", suggest_mount_remedy()


def suggest_mount_remedy() -> str:
    """Say what to try if the kernel refuses a mount, and no setting of namespaces explains it."""
    machine = detect_machine()
    if machine.is_container and machine.is_confined_by_app_armor:
        return f"Start the container with {_APP_ARMOR}"
    if machine.is_container:
        return "The container's runtime or host may forbid it, as gVisor and SELinux can."
    return "Look for a denial in the kernel's log (dmesg)." if machine.is_root else "Try as root."


def suggest_fuse_remedy(device: str, error: int | None) -> str:
    """Say how to get a FUSE device that failed to open with this errno."""
    machine = detect_machine()
    if machine.is_container and error in (errno.ENOENT, errno.EPERM):  # EPERM comes from its device cgroup
        return f"Start the container with --device {device}"
    if error in (errno.EACCES, errno.EPERM):
        return f"Open it to all users: {suggest_kernel_command(f'chmod 666 {device}')}"
    return f"Load its module: {suggest_kernel_modules('fuse')}"


def suggest_ptrace_remedy() -> str:
    """Say what may forbid ptrace, if Yama does not."""
    machine, debugger = detect_machine(), "a debugger outside the node may be attached"
    if machine.has_seccomp_filter:
        return f"{debugger}, or a container's seccomp profile may forbid ptrace: {_SECCOMP}"
    return debugger


def suggest_other_worlds() -> str:
    """Say what remains on a Linux that cannot run the netns world."""
    remaining = "Worlds that remain: docker, kubernetes, ssh, sim (--world)."
    if not detect_machine().is_container:
        return remaining
    return (
        f"{remaining}\nIn a container, --world=docker needs the engine's socket. If the runner grants "
        "neither that nor the flags, use --world=ssh or --world=kubernetes (docs/how-to/container.md)."
    )


def suggest_docker_engine() -> str:
    """Say how to get a Docker engine that does not answer."""
    machine = detect_machine()
    if machine.is_container:
        return "start it, and give this container -v /var/run/docker.sock:/var/run/docker.sock --network=host"
    if machine.is_wsl:
        return "start it (Docker Desktop with its WSL integration, or sudo service docker start)"
    return f"start it ({_format_as_root('systemctl start docker')})"


def suggest_docker_group() -> str:
    """Say how to get the permission to use a Docker engine's socket."""
    if detect_machine().is_container:
        return "start this container with --group-add and the number of the socket's group"
    return "join its group (sudo usermod -aG docker $USER, and log in again), or run a rootless engine"


def describe_missing_dependency(programs: Mapping[str, str], packages: Mapping[str, str]) -> str | None:
    """Return how to install the first missing dependency, or None if all are installed.

    `programs` maps each program to its Debian package, and `packages` maps each Python module to its PyPI
    name.
    """
    for program, package in programs.items():
        if shutil.which(program) is None:
            return f"{program} is not installed: {suggest_package_install(package)}"
    for module, package in packages.items():
        if find_spec(module) is None:
            return f"the library {package} is not installed: {suggest_python_install(package)}"
    return None
