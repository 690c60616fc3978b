"""A real Kubernetes cluster for tests. As with a remote one, only its API server is reachable."""

import hashlib
import io
import json
import os
import shutil
import socket
import subprocess
import sys
import tarfile
import time
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml

from splitbrain.harness.worlds import DEFAULT_PACKAGES
from splitbrain.harness.worlds.kubernetes.helper import DEFAULT_IMAGE
from splitbrain.harness.worlds.real import bundle, packages
from tests.support.commands import require_programs
from tests.support.privileges import require_root

HERE = Path(__file__).parent
CONTEXT = "splitbrain-tests"


@contextmanager
def start_cluster(directory, back_off="1s"):
    """Yield the path of a kubeconfig that has `CONTEXT`, and no current context."""
    require_root("a kubelet")
    require_programs("kubelet", "kube-apiserver", "kubectl", "coredns", "containerd", "etcd", "busybox")
    if not Path("/sys/fs/cgroup/unified").is_dir():
        pytest.skip(
            "Kubernetes is not tested: the test cluster needs cgroup v1 in hybrid mode, not cgroup v2"
        )
    if not Path("/usr/lib/cni").is_dir():
        pytest.skip("the test cluster needs Debian's package containernetworking-plugins")
    write_images(directory)
    write_volumes(directory)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        relay = [sys.executable, HERE / "relay.py", str(listener.fileno())]
        with subprocess.Popen(
            ["bash", HERE / "cluster.sh", directory, back_off, *relay],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            pass_fds=[listener.fileno()],
            start_new_session=True,
        ) as cluster:
            assert cluster.stdout.readline() == b"ready\n", f"see {directory}/logs"
            config = yaml.safe_load((directory / "kubeconfig").read_text())
            config["clusters"][0]["cluster"]["server"] = f"https://127.0.0.1:{listener.getsockname()[1]}"
            config["contexts"][0]["name"], config["current-context"] = CONTEXT, ""
            (directory / "outside.json").write_text(json.dumps(config))
            yield directory / "outside.json"


def kubectl(*arguments, stdin=None):
    cache = Path(os.environ["KUBECONFIG"]).with_name("cache")
    command = ["kubectl", f"--context={CONTEXT}", f"--cache-dir={cache}", *arguments]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def wait_until(condition, seconds=120):
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.5)


def write_volumes(directory):
    """Write the volumes that take the place of a storage class. Each is used once."""
    spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"]}
    items = [
        {
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": f"v{number}"},
            "spec": {**spec, "hostPath": {"path": f"/var/lib/v{number}", "type": "DirectoryOrCreate"}},
        }
        for number in range(90)
    ]
    (directory / "volumes.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))


def write_images(directory):
    """Write images of this machine's programs. That of etcd has no shell."""
    busybox = shutil.which("busybox")
    with write_image(directory, DEFAULT_IMAGE, []) as tar:
        tar.add(os.path.realpath(busybox), "bin/busybox")
        for name in set(subprocess.check_output([busybox, "--list"], text=True).split()) - {"busybox"}:
            link = tarfile.TarInfo(f"bin/{name}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            tar.addfile(link)
    with write_image(directory, "etcd:test", [shutil.which("etcd")]):
        pass
    if os.environ.get("SPLITBRAIN_NIGHTLY"):
        site = packages.list_files_with_dependencies(packages.find_required_packages(DEFAULT_PACKAGES))
        files = [*bundle.list_runtime_files(), *bundle.list_splitbrain_source_files(), *dict(site)]
        with write_image(directory, "python:test", [*files, *filter(None, [shutil.which("redis-server")])]):
            pass


@contextmanager
def write_image(directory, name, files):
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        if files:
            bundle.add_files_to_tar(tar, ".", [*files, *bundle.find_libraries([sys.executable, *files])[1]])
        yield tar
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine],
        "os": "linux",
        "config": {
            "Env": [f"PATH={os.environ['PATH']}:/bin"],
            "Cmd": ["sh", "-c", "trap exit TERM; while :; do sleep 86400 & wait; done"],  # as a sandbox
        },
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.getvalue()).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    parts = {"config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    with tarfile.open(directory / f"{name.partition(':')[0]}.tar", "w") as tar:
        for path, data in {**parts, "layer.tar": layer.getvalue()}.items():
            member = tarfile.TarInfo(path)
            member.size = len(data)
            tar.addfile(member, io.BytesIO(data))
