"""The manual's commands for Vagrant pass on three emulated machines. `.ci/run vagrant` builds the box."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.privileges import require_root

pytestmark = pytest.mark.nightly

HERE = Path(__file__).parent
ROOT = HERE.parents[4]

LIST_CAPABILITIES = """python - >capabilities <<END
from splitbrain.harness.worlds.ssh.cluster import Ssh
world = Ssh()
world.options["hosts"] = "hosts"
print(world.get_traffic_shaper_name(), *world.detect_extra_capabilities(), sep=",", end="")
END"""
LIST_LEFTOVERS = "{ virsh list --all --name; virsh net-list --all --name; } >leftovers"


def read_commands():
    section = (ROOT / "docs/how-to/ssh.md").read_text().partition("### Slow machines")[2]
    return re.search(r"```sh\n(.*?)```", section, re.DOTALL)[1].splitlines()


def test_the_main_job_passes_between_up_and_destroy(tmp_path):
    if not (box := os.environ.get("SPLITBRAIN_VAGRANT_BOX")):
        pytest.skip("SPLITBRAIN_VAGRANT_BOX names no directory of make-box: `.ci/run vagrant` runs this test")
    require_root("runs libvirt in its own namespaces")
    for name in ("Vagrantfile", "harness", "pyproject.toml"):
        (tmp_path / name).symlink_to(ROOT / name)
    (state := tmp_path / "state").mkdir()
    *commands, destroy = read_commands()
    script = "\n".join([*commands, LIST_CAPABILITIES, destroy, LIST_LEFTOVERS])
    environment = {name: value for name, value in os.environ.items() if not name.startswith("SPLITBRAIN_")}
    environment |= {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "XDG_STATE_HOME": str(state),
    }

    subprocess.run(
        ["bash", HERE / "with-libvirt", os.path.abspath(box), state, "bash", "-exc", script],
        cwd=tmp_path,
        env=environment,
        stdin=subprocess.DEVNULL,
        timeout=3600,
        check=True,
    )

    for workload in ("register", "set", "append", "session", "gossip"):
        run = tmp_path / "store" / f"{workload}-partition" / "latest"
        assert json.loads((run / "test.json").read_text())["world"] == "ssh"
        assert json.loads((run / "verdicts.json").read_text())["outcome"] == "valid"
        nodes = json.loads((run / "setup.json").read_text())["nodes"]
        assert {name: node["address"] for name, node in nodes.items()} == {
            f"n{number}": f"192.168.56.1{number}" for number in (1, 2, 3)
        }
    assert {"netem", "message order"} <= set((tmp_path / "capabilities").read_text().split(","))
    assert (tmp_path / "leftovers").read_text().split() == []
