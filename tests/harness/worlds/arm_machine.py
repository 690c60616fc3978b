"""An emulated aarch64 machine with Debian 12, which runs one command in a copy of this checkout.

    python tests/harness/worlds/arm_machine.py                    # builds it: needs root and the network
    python tests/harness/worlds/arm_machine.py splitbrain doctor  # needs neither

The build only unpacks packages and wheels, so it runs no program for aarch64. Its disk is kept in
~/.cache/splitbrain/aarch64, under a digest of its ingredients. Each run boots that disk, without changing it,
beside a new one that has the checkout. The machine has no network, and ends with this process.
"""

import configparser
import fcntl
import hashlib
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[3]
CACHE = Path(os.environ.get("XDG_CACHE_HOME", "~/.cache")).expanduser() / "splitbrain" / "aarch64"

_PACKAGE_BY_PROGRAM = {
    "qemu-system-aarch64": "qemu-system-arm",
    "mmdebstrap": "mmdebstrap",
    "depmod": "kmod",
    "mke2fs": "e2fsprogs",
}
_SEARCH_PATH = os.pathsep.join([*os.get_exec_path(), "/usr/sbin", "/sbin"])

_PACKAGES = (
    *("base-files", "dash", "bash", "coreutils", "util-linux", "mount", "sed", "grep", "findutils", "procps"),
    *("libc-bin", "python3", "libnftables1", "libstdc++6", "kmod", "iproute2", "linux-image-cloud-arm64"),
    *("etcd-server", "linux-libc-dev"),  # a Go program, and the numbers of the system calls
)
_TEST_REQUIREMENTS = ("hypothesis", "pytest-timeout", "pytest-xdist")
_PYTHON = "3.11"
_SITE = f"venv/lib/python{_PYTHON}/site-packages"
_NOT_COPIED = (".git", ".venv", ".*_cache", ".hypothesis", ".vagrant", "build", "store", "coverage")

_START = """#!/bin/sh
export PATH=/venv/bin:/usr/bin:/bin:/usr/sbin:/sbin HOME=/work LANG=C.UTF-8
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mountpoint -q /dev || mount -t devtmpfs devtmpfs /dev
ln -s /proc/self/fd /dev/fd
mkdir /dev/shm && mount -t tmpfs tmpfs /dev/shm
mount /dev/nvme0n2 /work && chown -hR user: /work
ip link set lo up
modprobe fuse && chmod 666 /dev/fuse
cd /work/checkout && setpriv --reuid=user --regid=user --clear-groups sh /work/command </dev/null 2>&1 | cat
sync
echo o >/proc/sysrq-trigger
sleep 60
"""

_FILES = {
    "start": _START,
    "etc/passwd": "root:x:0:0::/root:/bin/sh\nuser:x:1000:1000::/work:/bin/sh\nnobody:x:65534:65534::/:\n",
    "etc/group": "root:x:0:\nuser:x:1000:\nnogroup:x:65534:\n",
    "etc/hosts": "127.0.0.1 localhost\n",
    "venv/pyvenv.cfg": "home = /usr/bin\n",
    "venv/bin/pytest": '#!/bin/sh\nexec /venv/bin/python -P -m pytest "$@"\n',
    "venv/bin/splitbrain": (
        "#!/venv/bin/python\nfrom splitbrain.harness.cli import main\n"
        "if __name__ == '__main__':\n    raise SystemExit(main())\n"
    ),
    f"{_SITE}/checkout.pth": "import site; site.addsitedir('/work/site')\n",
}


def explain_why_unavailable():
    """Return what must be done before `run` works, or None."""
    if missing := [package for program, package in _PACKAGE_BY_PROGRAM.items() if not _find(program)]:
        return f"the aarch64 machine needs more: sudo apt-get install {' '.join(missing)}"
    if not _get_image_directory().exists():
        return f"the aarch64 machine is not built; as root, run: python {__file__}"
    return None


def build():
    """Build the machine's disk and kernel, unless the cache has them."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if (image := _get_image_directory()).exists():
            return
        for old in filter(Path.is_dir, CACHE.iterdir()):
            shutil.rmtree(old)
        root = CACHE / "new" / "root"
        root.mkdir(parents=True)
        _install(root)
        [kernel] = root.glob("boot/vmlinuz-*")
        shutil.copy(kernel, root.parent / "kernel")
        _call("depmod", "-b", root, kernel.name.removeprefix("vmlinuz-"))
        _make_disk(root, root.parent / "disk")
        root.parent.rename(image)


def _install(root):
    options = ("--quiet", "--variant=extract", "--arch=arm64", "--skip=check/qemu", "--format=directory")
    _call("mmdebstrap", *options, f"--include={','.join(_PACKAGES)}", "bookworm", root)
    platforms = ["manylinux2014", *(f"manylinux_2_{minor}" for minor in range(17, 37))]
    _call(
        *(sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--only-binary=:all:"),
        *(f"--platform={platform}_aarch64" for platform in platforms),
        *(f"--python-version={_PYTHON}", f"--target={root / _SITE}", "-c", CHECKOUT / "requirements.lock"),
        *_list_requirements(),
    )
    for name, text in _FILES.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
        (root / name).chmod(0o755 if text.startswith("#!") else 0o644)
    (root / "venv/bin/python").symlink_to("/usr/bin/python3")
    (root / "work").mkdir()
    _compile(root, f"usr/lib/python{_PYTHON}", _SITE)


def _list_requirements():
    return [*_read_project()["dependencies"], *_TEST_REQUIREMENTS]


def _read_project():
    return tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["project"]


def _get_image_directory():
    ingredients = (_PACKAGES, _FILES, _list_requirements(), (CHECKOUT / "requirements.lock").read_text())
    return CACHE / hashlib.sha256(repr(ingredients).encode()).hexdigest()[:16]


def run(command, directory):
    """Run a shell command in the machine as an ordinary user, and return its exit status and its output.

    The output is also printed as it arrives. The copy of the checkout, with the command's store, remains in
    `directory`/disk, which debugfs(8) can read.
    """
    work, image = directory / "work", _get_image_directory()
    _install_checkout(work)
    (work / "command").write_text(f'(\n{command}\n)\necho "exit status $?"\n')
    _make_disk(work, directory / "disk")
    qemu = [
        *("qemu-system-aarch64", "-M", "virt", "-cpu", "cortex-a72", "-m", "4096", "-no-reboot"),
        # Each instruction takes 1 ns by the machine's clocks, so a slow or busy host causes no timeouts.
        *("-icount", "shift=0"),
        *("-nodefaults", "-display", "none", "-serial", "stdio", "-kernel", image / "kernel"),
        *("-append", "root=/dev/nvme0n1 rw rootwait init=/start console=ttyAMA0 quiet panic=-1"),
        # The kernel needs no module, and so no initramfs, to read an NVMe disk.
        *("-device", "nvme,serial=1", "-device", "nvme-ns,drive=root", "-device", "nvme-ns,drive=work"),
        *("-drive", f"id=root,if=none,format=raw,snapshot=on,file={image / 'disk'}"),
        *("-drive", f"id=work,if=none,format=raw,cache=unsafe,file={directory / 'disk'}"),
    ]
    output = ""
    with subprocess.Popen(
        ["setpriv", "--pdeathsig=KILL", *qemu],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        errors="replace",
    ) as machine:
        try:
            for line in machine.stdout:
                print(line, end="", flush=True)
                output += line
        finally:
            machine.kill()
    if not (statuses := re.findall(r"exit status (\d+)\n(?:\[.*\n)*\Z", output)):
        raise RuntimeError(f"the machine stopped before the command ended:\n{output[-2000:]}")
    return int(statuses[-1]), output


def _install_checkout(work):
    """Copy the checkout to `work`, with what an editable install would add to the environment."""

    def list_ignored(directory, names):
        return shutil.ignore_patterns(*_NOT_COPIED if directory == str(CHECKOUT) else ())(directory, names)

    shutil.copytree(CHECKOUT, work / "checkout", symlinks=True, ignore=list_ignored)
    _compile(work / "checkout", "splitbrain", "harness", "impl", "checkers", "nemesis", "workloads")
    metadata = work / "site" / "splitbrain-0.dist-info"
    metadata.mkdir(parents=True)
    (metadata / "METADATA").write_text("Metadata-Version: 2.1\nName: splitbrain\nVersion: 0\n")
    entry_points = configparser.ConfigParser()
    entry_points.read_dict(_read_project()["entry-points"])
    with (metadata / "entry_points.txt").open("w") as file:
        entry_points.write(file)
    (work / "site" / "splitbrain.pth").write_text("/work/checkout\n")


def _compile(root, *directories):
    """Compile bytecode here, if this machine has the same Python. The emulator would take minutes."""
    if python := _find(f"python{_PYTHON}"):
        _call(python, "-m", "compileall", "-q", "-x", "/tests?/", *(root / name for name in directories))


def _make_disk(directory, disk):
    """Move the files of `directory` into a new disk image."""
    _call("mke2fs", "-q", "-t", "ext4", "-d", directory, disk, "4G")
    shutil.rmtree(directory)


def _find(program):
    return shutil.which(program, path=_SEARCH_PATH)


def _call(program, *arguments):
    done = subprocess.run(
        [_find(program) or program, *arguments], capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise RuntimeError(f"{program} failed: {(done.stdout + done.stderr)[-2000:]}")


if __name__ == "__main__":
    if len(sys.argv) == 1:
        build()
    elif why := explain_why_unavailable():
        sys.exit(why)
    else:
        with tempfile.TemporaryDirectory() as temporary:
            sys.exit(run(shlex.join(sys.argv[1:]), Path(temporary))[0])
