"""Makes the hubs of the netns and docker worlds behave as on a kernel that lacks some nftables families.

`pytest -p tests.harness.worlds.refused_families` runs any tests with the family `bridge` refused.
"""

import functools
import subprocess
import sys

import pytest

from splitbrain import ROOT
from splitbrain.harness.worlds.docker.images import Image
from splitbrain.harness.worlds.netns import cluster as netns
from tests.support.privileges import require_real_processes


def format_refusal(*families):
    """Return Python code after which every transaction that names one of the families fails."""
    return f"""
from splitbrain.harness.worlds.links import nft
def refuse(self, commands, run=nft.Nftables.run):
    if {set(families)!r} & set(commands.split()):
        raise nft.NftablesError("Error: Could not process rule: Operation not supported")
    return run(self, commands)
nft.Nftables.run = refuse
"""


def refuse_families(patch, *families):
    """Refuse the families in each hub that starts while the `MonkeyPatch` lasts."""
    refusal, build = format_refusal(*families), Image.build_python_command
    hub = "from splitbrain.harness.worlds.netns import hub; hub.main()"
    patch.setattr(netns, "_build_hub_command", lambda one: [sys.executable, "-P", "-c", refusal + hub, one])
    patch.setattr(
        Image,
        "build_python_command",
        lambda image, code: build(image, code.replace("hub.main()", f"exec({refusal!r}); hub.main()")),
    )


def require_family(family):
    """Skip unless the kernel has the family, with the hook and the expressions that the harness needs."""
    require_real_processes()
    if not _has_family(family):
        pytest.skip(f"the kernel lacks the nftables family {family}")


@functools.cache
def _has_family(family):
    hook = {"bridge": "forward", "netdev": "egress device lo"}[family]
    table = f'table {family} t {{ chain c {{ type filter hook {hook} priority 0; oifname "x" drop; }}; }}'
    code = f"from splitbrain.harness.worlds.links.nft import Nftables; Nftables().run({table!r})"
    command = ["unshare", "--map-root-user", "--net", sys.executable, "-c", code]
    return subprocess.run(command, cwd=ROOT, capture_output=True, check=False).returncode == 0


@pytest.fixture(scope="session", autouse=True)
def _refuse_bridge_everywhere():
    with pytest.MonkeyPatch.context() as patch:
        refuse_families(patch, "bridge")
        yield
