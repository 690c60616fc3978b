"""The leader, the version and the members of a system file, on real nodes whose state is a few files."""

import asyncio
import sys

import pytest

from splitbrain import Indeterminate, Options, start_cluster
from splitbrain.harness.systems.described import members
from splitbrain.harness.systems.described.file import read_description
from splitbrain.harness.systems.described.reading import InvalidSystemFile
from splitbrain.harness.systems.described.system import create_system_from_file
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.netns.cluster import Netns

OPTIONS = Options(("n1", "n2", "n3"), 3)
NODE = """command = '''sh -c 'echo "$@" > {data}/arguments; exec sleep 600' sh'''
recovery = "1s"
failover = "0.1s"
"""
MEMBERSHIP = """
[membership]
members = "cat {here}/members"
remove = "sed -i /{member}/d {here}/members"
join = { command = "sh -c 'echo {member} >> {here}/members; echo ticket-{member}'", save = { ticket = "" } }
arguments = "--ticket={ticket}"
"""


@pytest.fixture
def play(real_processes, tmp_path):
    """Start the nodes of a file, and return the result of `scenario(system, cluster)`."""

    def run(text, scenario=None):
        async def main():
            system = create_system_from_file(str(tmp_path / "s.toml"))
            (tmp_path / "nodes").mkdir()
            (world := Netns()).options["share"] = str(tmp_path)  # the tests read the list of members
            cluster = await world.open(OPTIONS.nodes, tmp_path / "nodes")
            try:
                for step in (system.install, system.start):
                    await asyncio.gather(*(step(cluster, OPTIONS, node) for node in OPTIONS.nodes))
                await system.await_ready(cluster, OPTIONS, 2)
                return await scenario(system, cluster)
            finally:
                await cluster.close()

        (tmp_path / "s.toml").write_text(NODE + text)
        (tmp_path / "members").write_text("n1\nn2\nn3\n")
        return asyncio.run(main())

    return run


async def fetch_leader(system, cluster):
    return await system.fetch_leader_node(cluster, OPTIONS)


@pytest.mark.parametrize(
    "table",
    [
        'leader = "echo the leader is n2."',
        'leader = "echo n2.store.svc:4001"',
        'leader = { command = "echo 2", equals = "{number}" }',
        """leader = "sh -c 'test {node} = n2 && echo true'" """,
        """leader = "sh -c 'test {node} != n1 || exec sleep 600; echo n2'" """,
        'leader = [{ command = "echo id{number}", save = { own = "" } }, '
        '{ command = "echo id2", equals = "{own}" }]',
    ],
)
def test_a_command_finds_the_leader(play, table):
    assert play(table, fetch_leader) == "n2"


def test_an_answer_that_names_all_nodes_is_no_leader(play):
    with pytest.raises(SetupError, match=r"leader finds no leader.*names 3 nodes"):
        play('leader = "echo {nodes}"')


def test_a_dead_node_does_not_claim_to_lead(play):
    async def scenario(system, cluster):
        await cluster.kill("n2")
        return await fetch_leader(system, cluster)

    assert play('leader = { command = "echo 2", equals = "{number}" }', scenario) is None


@pytest.mark.parametrize(
    "command", ["echo 3.10", r"echo '\"3.10\"'", "sh -c 'echo 3.10 >&2; echo built today >&2'"]
)
def test_the_version_is_the_first_line_as_printed(play, command):
    async def scenario(system, cluster):
        return await system.fetch_running_version(cluster, OPTIONS)

    assert play(f'version = "{command}"', scenario) == "3.10"


def test_an_empty_version_does_not_fail_the_setup(play):
    assert (
        play('version = "true"', lambda system, cluster: system.fetch_running_version(cluster, OPTIONS)) == ""
    )


async def replace_n1(system, cluster):
    """Return the new node's arguments, and the files that it has."""
    await cluster.run("n1", ["touch", "old"])
    await cluster.kill("n1")
    await system.remove_and_wipe_node(cluster, OPTIONS, "n1")
    await system.start(cluster, OPTIONS, "n1")
    while not await system.are_all_servers_members(cluster, OPTIONS):  # noqa: ASYNC110
        await asyncio.sleep(0.05)
    done = await cluster.run("n1", ["sh", "-c", "until [ -s arguments ]; do :; done; cat a*; ls"])
    return done.stdout.decode().split()


def test_a_new_member_has_no_old_data_and_gets_what_join_saved(play, tmp_path):
    assert play(MEMBERSHIP, replace_n1) == ["--ticket=ticket-n1", "arguments"]
    assert (tmp_path / "members").read_text().split() == ["n2", "n3", "n1"]


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_a_node_that_the_list_drops_by_itself_is_still_removed(play, tmp_path, monkeypatch, is_forgotten):
    async def scenario(system, cluster):
        (tmp_path / "members").write_text("n2\nn3\n")
        return await replace_n1(system, cluster)

    monkeypatch.setattr(members, "_ATTEMPT_SECONDS", 3)
    remove = f"sh -c 'echo {{member}} >> {{here}}/removed; exit {int(is_forgotten)}'"
    play(MEMBERSHIP.replace("sed -i /{member}/d {here}/members", remove), scenario)
    assert {*(tmp_path / "removed").read_text().split()} == {"n1"}
    assert (tmp_path / "members").read_text().split() == ["n2", "n3", "n1"]


def test_a_new_member_gets_another_as_first_and_what_the_setup_saved(play):
    async def scenario(system, cluster):
        assert (await replace_n1(system, cluster))[:2] == [cluster.address("n2"), "invitation"]

    setup = 'setup = { command = "echo invitation", save = { shared = "." } }'
    play(setup + MEMBERSHIP.replace("--ticket={ticket}", "{first} {shared}"), scenario)


def test_maintenance_doubts_an_error_with_a_successful_status(play, tmp_path):
    async def scenario(system, cluster):
        await cluster.kill("n1")
        await cluster.start("n1", [sys.executable, "-m", "http.server", "-d", str(tmp_path), "8080"], {})
        while (await cluster.run("n1", ["bash", "-c", ": < /dev/tcp/127.0.0.1/8080"])).returncode:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        await system.perform_maintenance_operation(cluster, OPTIONS, "n1", "compact")

    (tmp_path / "compact").write_text('{"error": "not the leader"}')
    with pytest.raises(Indeterminate, match="reports an error"):
        play('maintenance.compact = { request = "GET /compact", port = 8080 }', scenario)


def test_maintenance_of_one_service_is_performed_once_and_by_that_service(play):
    async def scenario(system, cluster):
        draws = ("own", ["n1"]), ("own", cluster.nodes), ("any", ["n1", "n2"])
        return [system.list_maintenance_nodes(cluster, *draw) for draw in draws]

    text = 'maintenance = { own = { command = "true", service = "n2" }, any = { command = "true" } }'
    assert play(text, scenario) == [["n2"], ["n2"], ["n1", "n2"]]


def test_changes_that_fail_after_their_effect_still_give_one_new_member(play, tmp_path):
    text = MEMBERSHIP.replace(
        "sed -i /{member}/d {here}/members", "sh -c 'sed -i /n1/d {here}/members; false'"
    )
    text = text.replace("echo ticket-", "mkdir {here}/once && exit 1; echo ticket-")
    assert play(text, replace_n1) == ["--ticket=ticket-n1", "arguments"]
    assert (tmp_path / "members").read_text().split() == ["n2", "n3", "n1"]


def test_one_outdated_list_does_not_let_a_node_be_wiped(play, tmp_path, monkeypatch):
    monkeypatch.setattr(members, "_CHANGE_SECONDS", 0)
    for node in OPTIONS.nodes:
        (tmp_path / node).write_text("n1\nn2\nn3\n")
    text = MEMBERSHIP.replace("cat {here}/members", "cat {here}/{node}").replace(
        "d {here}/members", "d {here}/n2"
    )
    with pytest.raises(Indeterminate, match=r"membership\.remove had no effect"):
        play(text, replace_n1)
    assert (tmp_path / "nodes/n1/data/old").exists()


def test_a_list_without_the_nodes_fails_the_setup(play):
    with pytest.raises(
        SetupError, match=r"membership\.members.*neither the name nor the address of n1: 8e9e"
    ):
        play(MEMBERSHIP.replace("cat {here}/members", "echo 8e9e"))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            NODE + MEMBERSHIP.replace("{ticket}", "{tiket}"),
            r"membership\.arguments: no placeholder \{tiket\}",
        ),
        (NODE + MEMBERSHIP + "start_first = true", r"membership\.arguments: no placeholder \{ticket\}"),
        (NODE + '[membership]\nremove = "true"', "membership: it needs `members`"),
        ('compose = "c.yaml"' + MEMBERSHIP, "only a node with a `command`"),
        (
            'requests_to = "a"\nservice.a.command = "a"\nservice.b.command = "b"' + MEMBERSHIP,
            "list one of a, b in `services`",
        ),
    ],
)
def test_a_mistake_is_refused_with_its_place(tmp_path, text, message):
    (tmp_path / "s.toml").write_text(text)
    with pytest.raises(InvalidSystemFile, match=message):
        read_description(str(tmp_path / "s.toml"))


READY = 'ready = { command = "echo up: %s", value = "regex:up: (.+)", equals = "{node}" }'


def test_ready_fills_the_placeholders_of_equals(play):
    async def list_running(system, cluster):
        return [*filter(cluster.is_process_running, cluster.nodes)]

    assert play(READY % "{node}", list_running) == [*OPTIONS.nodes]


def test_a_node_with_another_value_than_equals_is_not_ready(play):
    with pytest.raises(SetupError, match="the value is other"):
        play(READY % "other")


def test_the_leader_hands_over_to_the_named_member(play, tmp_path):
    async def scenario(system, cluster):
        has_succeeded = await system.try_leadership_transfer(cluster, OPTIONS, "n3")
        return system.can_transfer_leadership, has_succeeded

    (tmp_path / "leader").write_text("n2")
    hand_over = """hand_over = "sh -c 'echo {member} > {here}/leader; echo {node} > {here}/asked'" """
    assert play('leader = "cat {here}/leader"' + MEMBERSHIP + hand_over, scenario) == (True, True)
    assert (tmp_path / "asked").read_text() == "n2\n"


def test_a_hand_over_needs_a_leader(tmp_path):
    (tmp_path / "s.toml").write_text(NODE + MEMBERSHIP + 'hand_over = "true"')
    with pytest.raises(InvalidSystemFile, match=r"membership.hand_over: .* needs \[leader\]"):
        read_description(str(tmp_path / "s.toml"))


def test_a_node_is_added_and_another_removed_with_the_actions_of_a_replacement(real_processes, tmp_path):
    command = """command = '''sh -c 'echo {number} {nodes} "$@"; exec sleep 600' sh'''\nnodes = 3"""
    (tmp_path / "s.toml").write_text(command + MEMBERSHIP)
    (tmp_path / "members").write_text("n1\nn2\nn3\n")
    options = {"share": str(tmp_path), "store": tmp_path / "store", "faults": ["membership:add"]}
    with start_cluster(system=str(tmp_path / "s.toml"), **options) as cluster:
        with cluster.fault("membership:remove:n1"):
            assert cluster.is_running("n1")
        assert not cluster.is_running("n1")
        with cluster.fault("membership:add:n4"):
            cluster.wait_until(lambda: "4 n2,n3,n4 --ticket=ticket-n4" in cluster.log("n4"))
    assert (tmp_path / "members").read_text().split() == ["n2", "n3", "n4"]


def test_a_scripted_test_reads_what_the_setup_has_saved(real_processes, tmp_path):
    setup = """setup = { command = "echo s3cr3t-t0ken", save = { token = "" } }\nnodes = 1"""
    (tmp_path / "s.toml").write_text(NODE + setup)
    with start_cluster(system=str(tmp_path / "s.toml"), store=tmp_path / "store") as cluster:
        assert cluster.saved == {"token": "s3cr3t-t0ken"}
