"""What the node n2 sees when n1 vanishes. Both run tests/support/idle_peer.py, in any world."""

import json
import sys
from pathlib import Path

from tests.support import idle_peer

NODES = ("n1", "n2")
SOURCE = Path(idle_peer.__file__).read_text()
COMMAND = [str(Path(sys.executable).resolve()), "-S", "-c", SOURCE]
SILENT, CLOSED, RESET = ({"opened": one, "accepted": one} for one in ("silent", "closed", "reset"))
REBOOT = {"while down": SILENT, "after the boot": SILENT, "after speaking": RESET}
"""What the peer of a real machine sees."""


async def ask_node(cluster, node, *words):
    done = await cluster.run(node, [*COMMAND, *map(str, words)], timeout=3 * idle_peer.PATIENCE_SECONDS)
    return json.loads(done.check().stdout)


async def connect_both_ways(ask, hosts=NODES):
    for node in NODES:
        await ask(node, "look", 0)
    await ask("n1", "connect", hosts[1])
    await ask("n2", "connect", hosts[0])


async def observe_reboot(ask, cut_power, boot, hosts=NODES):
    await connect_both_ways(ask, hosts)
    await cut_power()
    seen = {"while down": await ask("n2", "look", 0.1)}
    await boot()
    await ask("n1", "look", 0)
    seen["after the boot"] = await ask("n2", "look", 1.5)  # a kept socket would retransmit its FIN
    seen["after speaking"] = await ask("n2", "speak", idle_peer.PATIENCE_SECONDS)
    return seen


async def check_move(cluster, ask, start, names):
    """Move n1, which has these host names."""
    await connect_both_ways(ask)
    old = cluster.address("n1")
    await cluster.move_to_new_address("n1")
    new = cluster.address("n1")
    assert new != old
    assert not cluster.is_process_running("n1")
    assert {await ask("n2", "resolve", name) for name in names} == {None}
    await start()
    await ask("n1", "look", 0)
    assert {await ask("n2", "resolve", name) for name in names} == {new} == {cluster.address("n1")}
    assert await ask("n2", "speak", 0.5) == SILENT
    await connect_both_ways(ask)
