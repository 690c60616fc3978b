"""A scripted test reaches SSH hosts with its own clients, directly or through the SSH connection."""

from tests.support.own_clients import run_checks_in_pytest, write_portable_system

# As behind a firewall that admits only SSH: the world's own reconnection must not be sent through itself.
RECONNECTION = """
    from dataclasses import replace
    world = cluster._session.faults.environment.result().cluster
    node = cluster.nodes[0]
    world._machines[node] = replace(world._machines[node], direct=None)
    world._remotes[node].close_for_reconnect()
    assert fetch(cluster.address(node)) == "web1"
"""


def test_own_clients_reach_the_hosts_directly_and_after_a_reconnection(lab, free, tmp_path):
    options = {"world": "ssh", "hosts": str(lab.config), **write_portable_system(tmp_path, "python3")}
    run_checks_in_pytest(tmp_path, lab.inside([]), options, RECONNECTION)


def test_own_clients_reach_hosts_behind_a_jump_host(lab, free, tmp_path):
    (tmp_path / "ssh_config").write_text(f"{lab.config.read_text()}Host web1 web2\n  ProxyJump web3\n")
    options = {"world": "ssh", "hosts": "ssh_config", **write_portable_system(tmp_path, "python3")}
    is_tunnelled = """
    world = cluster._session.faults.environment.result().cluster
    assert [machine.direct for machine in world._machines.values()] == [None, None]
    """
    run_checks_in_pytest(tmp_path, lab.inside([]), options, is_tunnelled)
