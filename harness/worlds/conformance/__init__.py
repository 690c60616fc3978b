"""The conformance suite for worlds: one black-box check for each guarantee of `Cluster`.

To test a world, run every check that applies to it:

    @pytest.mark.parametrize("check", conformance.list_applicable_checks(MyWorld()), ids=str)
    def test_it_conforms(check, tmp_path):
        world = MyWorld()
        world.run(check(world, tmp_path))

Each check opens its own three-node cluster and closes it. A violated guarantee raises AssertionError.

The nodes run a probe, a small Python program. A check connects to it like a client, and makes it send
datagrams to other nodes, hold connections, write files, fork daemons, or exit. The checks therefore do not
rely on what the world reports about itself. A world whose nodes cannot run `PROBE` supplies a program that
handles the same requests, as tests/support/simulated_probe.py does.

To show that a link is cut, a check sends datagrams over it, and then others that must arrive. TCP would hide
in which direction packets are lost. Where only waiting can show that nothing happens, a check waits for
`SILENCE_SECONDS`.
"""

from splitbrain.harness.worlds.conformance import clients, links, machines, processes, syscalls
from splitbrain.harness.worlds.conformance.suite import (
    CHECKS,
    DAEMON_PORT,
    PROBE,
    ConformanceCheck,
    ProbeClient,
    list_applicable_checks,
)

__all__ = [
    "CHECKS",
    "DAEMON_PORT",
    "PROBE",
    "ConformanceCheck",
    "ProbeClient",
    "clients",
    "links",
    "list_applicable_checks",
    "machines",
    "processes",
    "syscalls",
]
