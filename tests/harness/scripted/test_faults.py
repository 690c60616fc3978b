"""`cluster.fault`: every kind in the catalogue, the text of plans, and faults that miss."""

import json
import shutil
import sys
from contextlib import suppress
from functools import partial
from itertools import product

import pytest

import splitbrain
from splitbrain import Indeterminate, Nemesis, Refused, SetupError
from splitbrain.harness import assembly
from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.timeline import list_effective_faults
from splitbrain.harness.history import History
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.store import read_results
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.support.commands import run

pytestmark = pytest.mark.filterwarnings("ignore:splitbrain")

LIVE_KINDS = [name for name, kind in KINDS.items() if not kind.follows_run]


@pytest.fixture
def start(tmp_path):
    options = {"world": "sim", "nodes": 3, "seed": 1, "op_timeout": 1, "store": tmp_path, "faults": []}
    return partial(splitbrain.start_cluster, **options)


def list_faults(store):
    return list_effective_faults(History.read(store / "latest/history.jsonl"))


def inject_until_it_hits(cluster, kind, value_bytes):
    """Inject a fault while the data grows. One that draws a rare place may need several draws."""
    for attempt in range(5):
        cluster.wait_until(lambda: cluster.client(cluster.leader()).write("x", 0) is None)
        with cluster.fault(f"{kind}[optional=true]"):
            for step, node in product(range(8), cluster.nodes):
                with suppress(Refused, Indeterminate):
                    cluster.client(node).write(f"{attempt}/{step}/{node}", "x" * value_bytes)
                cluster.sleep(0.15)
        if list_effective_faults(cluster.history):
            return


@pytest.mark.parametrize("kind", LIVE_KINDS)
def test_each_kind_takes_effect_in_the_simulator_or_is_refused(start, tmp_path, kind):
    upgrade = {"upgrade_to": "raft_snapshot_threshold=100"} if "upgrade" in KINDS[kind].needs else {}
    with start(**upgrade) as cluster:
        try:
            inject_until_it_hits(cluster, kind, 10)
        except ValueError as error:
            assert "the world cannot" in str(error)
            with pytest.raises(NemesisError):
                build_generated_run(kind)
            return
    assert [one.kind for one in list_faults(tmp_path)] == [KINDS[kind].name]


def build_generated_run(kind):

    return assembly.build_test(
        resolve.build_test_record(parse_run_options(["--world=sim"]), "register", kind)
    )


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize("kind", LIVE_KINDS)
def test_each_kind_takes_effect_on_real_processes(start, tmp_path, kind):
    needs = KINDS[kind].needs
    options = {"upgrade_to": "raft_snapshot_threshold=100"} if "upgrade" in needs else {}
    if "goroutine hold" in needs:  # proconsul has none
        if not shutil.which("etcd"):
            pytest.skip("needs etcd")
        options = {"system": "etcd"}
    try:
        cluster = start(world="netns", faults=[kind], **options)
    except SetupError as error:
        if not any(why in str(error) for why in Netns().explain_missing_capabilities().values()):
            raise
        pytest.skip(str(error))
    with cluster:
        inject_until_it_hits(cluster, kind, 300_000)
    assert [one.kind for one in list_faults(tmp_path)] == [KINDS[kind].name]


def test_a_cut_in_one_direction_and_a_clock_by_an_amount(start, tmp_path):
    with start() as cluster:
        with cluster.fault("partition[from=all to=n1]"):
            cluster.sleep(1)
        with cluster.fault("clock:n2[by=-2h],kill:n3") as fault:
            assert fault.nodes == ("n2", "n3") and not cluster.is_running("n3")
            cluster.sleep(1)
        assert cluster.is_running("n3")
    cut, clock, _ = (one.record for one in list_faults(tmp_path))
    assert sorted(cut.cut) == [("n2", "n1"), ("n3", "n1")]
    assert {node: skew.offset for node, skew in clock.clocks.items()} == {"n2": -7200}
    assert "end the clock fault" in (tmp_path / "latest/report.html").read_text()


def test_a_replacement_waits_until_a_stopped_server_is_a_member_again(start, tmp_path):
    with start() as cluster:
        with cluster.fault("terminate:leader"):
            cluster.sleep(3)
        with cluster.fault("membership:replace:follower"):
            pass
    assert list_faults(tmp_path)[1].record.change == "replace"


def test_a_slow_group_is_fast_inside(start, tmp_path):
    with start() as cluster:
        with cluster.slow("n1", "n2", seconds=0.4):
            cluster.sleep(1)
        with cluster.slow(*cluster.nodes):
            cluster.sleep(1)
    group, everything = (sorted(one.record.links) for one in list_faults(tmp_path))
    assert group == [("n1", "n3"), ("n2", "n3"), ("n3", "n1"), ("n3", "n2")]
    assert len(everything) == 6


def test_a_restart_frees_only_its_own_nodes(start):
    with start() as cluster:
        with cluster.fault("power:n1+n2"):
            cluster.pause("n1", "n3")
            cluster.restart("n1")
            assert (cluster.is_running("n1"), cluster.is_running("n2")) == (True, False)
            with pytest.raises(Indeterminate):
                cluster.client("n3").read("x")
            cluster.resume("n3")
            cluster.wait_until(lambda: cluster.client("n1").read("x") is None)
        assert cluster.is_running("n2")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("partitoin", "no nemesis 'partitoin'"),
        ("kill:n9", "no target 'n9'"),
        ("kill:n1[duration=3]", "the `with` block times"),
        ("terminate:rolling", "write a loop"),
        ("swarm", "name one fault"),
        ("kill:n1[by=2h]", "the size of a clock's jump"),
        ("kill:n1,memory", "the world cannot"),
    ],
)
def test_a_wrong_text_is_one_error_and_injects_nothing(start, text, message):
    with start(nodes=1) as cluster:
        with pytest.raises(ValueError, match=message):
            cluster.fault(text)
        assert cluster.is_running("n1")


@pytest.mark.parametrize("is_optional", [False, True])
def test_a_fault_that_misses_is_no_pass_unless_it_is_optional(start, tmp_path, is_optional):
    with suppress(AssertionError), start(nodes=1) as cluster:
        cluster.fault(f"kill:n1[at=log:never timeout=1 optional={json.dumps(is_optional)}]")
    results = read_results(tmp_path / "latest")
    assert (results.outcome, "missed" in results.summary) == (
        ("valid", False) if is_optional else ("unknown", True)
    )


class Mark(Nemesis):
    marked = ()

    async def start(self, cluster, nodes):
        Mark.marked = tuple(nodes)

    async def stop(self, cluster, nodes):
        Mark.marked = ()


def test_the_users_own_fault_is_injected_and_healed_at_the_end(start, tmp_path):
    with start() as cluster:
        cluster.fault(f"{__name__}:Mark:n2")
        assert Mark.marked == ("n2",)
    assert Mark.marked == ()
    assert "mark" in (tmp_path / "latest/report.html").read_text()


def test_a_broken_disk_excuses_its_node_also_beside_a_load(start, tmp_path):
    with start(workload="register", rate=20) as cluster:
        cluster.sleep(2)
        with cluster.fault("broken-disk:read-only:n1"):
            cluster.wait_until(lambda: not cluster.is_running("n1"))
    (crash,) = read_results(tmp_path / "latest").problems
    assert (crash.node, crash.excuse.rule) == ("n1", "safety-only")


@pytest.mark.usefixtures("real_processes")
def test_a_fault_needs_its_set_up_which_the_file_asks_for_by_naming_it(start, tmp_path):
    refusal = pytest.raises(ValueError, match=r"add faults=\['silent-kill'\] to the marker")
    with start(world="netns", nodes=1) as cluster, refusal:
        cluster.fault("silent-kill:n1")
    script = tmp_path / "script.py"
    script.write_text(
        "from splitbrain import start_cluster\n"
        "with start_cluster(nodes=1) as cluster, cluster.fault(f'silent-kill:{cluster.nodes[0]}'):\n"
        "    assert not cluster.is_running('n1')\n"
    )
    done = run([sys.executable, "script.py"], tmp_path)
    assert done.returncode == 0, done.stderr
