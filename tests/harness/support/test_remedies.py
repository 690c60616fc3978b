"""Advice fits the machine, which these tests describe by its files."""

import errno
import shlex
import subprocess
import sys
import venv
from pathlib import Path

import pytest

from splitbrain.harness.support import remedies

MASKED = "77 70 0:5 /null /proc/kcore rw,nosuid - tmpfs tmpfs rw\n"
DEBIAN = {
    "usr/bin/apt-get": "",
    "proc/self/status": "Name:\tpython\nSeccomp:\t0\n",
    "proc/self/attr/current": "unconfined\n",
    "proc/self/mountinfo": "35 26 0:31 / /proc/sys/fs/binfmt_misc rw - autofs systemd-1 rw\n",
}
UBUNTU = {"proc/sys/kernel/apparmor_restrict_unprivileged_userns": "1\n"}
WSL = {"proc/sys/kernel/osrelease": "6.6.87.2-microsoft-standard-WSL2\n", "run/systemd/container": "wsl\n"}
OPEN_CONTAINER = {".dockerenv": ""}
WITHOUT_SECCOMP = OPEN_CONTAINER | {"proc/self/mountinfo": MASKED}
DEFAULT_CONTAINER = WITHOUT_SECCOMP | {
    "proc/self/status": "Name:\tpython\nSeccomp:\t2\n",
    "proc/self/attr/current": "docker-default (enforce)\n",
}


@pytest.fixture
def pretend(tmp_path, monkeypatch):
    def pretend(files, *, user=1000):
        for name, text in (DEBIAN | files).items():
            if text is not None:
                (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
                (tmp_path / name).write_text(text)
        with monkeypatch.context() as patch:
            patch.setattr("os.geteuid", lambda: user, raising=False)
            patch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
            machine = remedies.read_machine(tmp_path)
        monkeypatch.setattr(remedies, "detect_machine", lambda: machine)

    return pretend


@pytest.mark.parametrize(
    ("files", "user", "reason", "remedy"),
    [
        ({}, 1000, "", "Try as root."),
        (UBUNTU, 0, "", "Look for a denial in the kernel's log (dmesg)."),
        (
            {"proc/sys/kernel/unprivileged_userns_clone": "0\n"},
            1000,
            "user namespaces are turned off",
            "Allow user namespaces: sudo sysctl kernel.unprivileged_userns_clone=1",
        ),
        (
            UBUNTU,
            1000,
            "AppArmor restricts user namespaces",
            "Allow user namespaces: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0",
        ),
        (
            UBUNTU | OPEN_CONTAINER,
            0,
            "AppArmor restricts user namespaces",
            "Allow user namespaces: on the container's host, sudo sysctl "
            "kernel.apparmor_restrict_unprivileged_userns=0",
        ),
        (
            WITHOUT_SECCOMP,
            0,
            "the container has a masked /proc",
            "Start the container with --security-opt systempaths=unconfined",
        ),
        (
            OPEN_CONTAINER | {"proc/self/status": "CapEff:\t0000000000000000\n"},
            0,
            "the container has no CAP_SETFCAP",
            "Start the container with --cap-add SETFCAP",
        ),
        (
            DEFAULT_CONTAINER,
            0,
            "the container has a seccomp filter and a masked /proc and an AppArmor profile",
            "Start the container with --security-opt seccomp=unconfined "
            "--security-opt systempaths=unconfined --security-opt apparmor=unconfined",
        ),
    ],
)
def test_a_refused_namespace_gets_the_remedy_of_its_machine(files, user, reason, remedy, pretend):
    pretend(files, user=user)
    assert remedies.explain_refused_namespace(errno.EPERM) == (reason, remedy)


def test_a_seccomp_filter_is_not_taken_for_a_kernel_without_namespaces(pretend):
    pretend(DEFAULT_CONTAINER)
    assert "seccomp=unconfined" in remedies.explain_refused_namespace(errno.ENOSYS)[1]


@pytest.mark.parametrize(
    ("files", "error", "remedy"),
    [
        ({}, errno.ENOENT, "Load its module: sudo modprobe fuse"),
        ({}, errno.EACCES, "Open it to all users: sudo chmod 666 /dev/fuse"),
        (OPEN_CONTAINER, errno.ENOENT, "Start the container with --device /dev/fuse"),
        (OPEN_CONTAINER, errno.EPERM, "Start the container with --device /dev/fuse"),
        (OPEN_CONTAINER, errno.ENODEV, "Load its module: on the container's host, sudo modprobe fuse"),
        (
            WSL,
            errno.ENOENT,
            "Load its module: sudo modprobe fuse; if WSL's kernel lacks one, run `wsl --update`",
        ),
    ],
)
def test_a_missing_fuse_device(files, error, remedy, pretend):
    pretend(files)
    assert remedies.suggest_fuse_remedy("/dev/fuse", error).startswith(remedy)


@pytest.mark.parametrize(
    ("files", "user", "remedy"),
    [
        ({}, 1000, "sudo apt-get install iptables"),
        ({}, 0, "apt-get install iptables"),
        (OPEN_CONTAINER, 0, "apt-get update && apt-get install -y iptables"),
        (
            OPEN_CONTAINER,
            1000,
            "add it to PACKAGES for splitbrain's image, or to your own image as root: "
            "apt-get update && apt-get install -y iptables",
        ),
        ({"usr/bin/apt-get": None}, 1000, "install this system's equivalent of Debian's iptables"),
    ],
)
def test_a_missing_package(files, user, remedy, pretend):
    pretend(files, user=user)
    assert remedies.suggest_package_install("iptables") == remedy


def test_a_runner_without_flags_or_a_socket_is_pointed_to_other_machines(pretend):
    pretend(DEFAULT_CONTAINER)
    assert "use --world=ssh or --world=kubernetes" in remedies.suggest_other_worlds()
    assert "-v /var/run/docker.sock" in remedies.suggest_docker_engine()
    assert "--group-add" in remedies.suggest_docker_group()


@pytest.mark.parametrize(
    ("marker", "command"),
    [
        ("uv-receipt.toml", "uv pip install 'redis>=6' --python {python}"),
        ("pipx_metadata.json", "pipx inject tool 'redis>=6'"),
        ("pip.py", "{python} -m pip install 'redis>=6'"),
        ("nothing", "{python} -m ensurepip && {python} -m pip install 'redis>=6'"),
    ],
)
def test_a_library_is_installed_by_the_tool_that_made_the_environment(marker, command, tmp_path):
    environment = tmp_path / "my tools" / "tool"
    venv.create(environment, symlinks=True)
    (environment / marker).touch()
    python = str(environment / "bin" / Path(sys.executable).name.rstrip("0123456789."))
    code = f"exec(open({remedies.__file__!r}).read()); print(suggest_python_install('redis>=6'))"
    output = subprocess.check_output([python, "-c", code], cwd=environment, env={"PATH": ""}, text=True)
    assert output.strip() == command.format(python=shlex.quote(python))
