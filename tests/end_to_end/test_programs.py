"""The system files in docs/examples/programs, on programs that have no adapter.

`.ci/run --nightly` installs the programs. Those from PyPI have an environment of their own, whose `bin`
directory is in SPLITBRAIN_PROGRAMS with conda-forge's.
"""

import json
import os
import shutil
from pathlib import Path

import pytest

from splitbrain.harness.store import read_results
from tests.support.commands import ROOT, get_only_run, require_programs, run_test

pytestmark = [pytest.mark.nightly, pytest.mark.alone]


@pytest.fixture
def run(real_processes, tmp_path, monkeypatch):
    shutil.copytree(ROOT / "docs/examples/programs", tmp_path, dirs_exist_ok=True)
    directories = [os.environ.get("SPLITBRAIN_PROGRAMS"), os.environ["PATH"], "/usr/sbin"]
    monkeypatch.setenv("PATH", os.pathsep.join(filter(None, directories)))

    def run_file(file, outcome, *options):
        document = run_test(tmp_path, f"--system={file}", "--seed=1", *options)
        found = get_only_run(document)
        assert found["outcome"] == outcome, document["text"]
        return Path(found["path"])

    return run_file


def read_events(directory):
    return [*map(json.loads, (directory / "history.jsonl").read_text().splitlines())]


def list_faults(directory, kind):
    values = [one.get("value") for one in read_events(directory) if one["f"] == f"start-{kind}"]
    return [one for one in values if isinstance(one, dict) and "target" in one]


def check_leaders_were_hit(directory, kind):
    faults = list_faults(directory, kind)
    assert any("note" not in one for one in faults), faults  # a note says that there was no leader


def read_logs(directory):
    return "".join(path.read_text(errors="replace") for path in directory.glob("nodes/*/log"))


def test_dqlite_is_not_blamed_for_errors_with_the_status_200(run):
    require_programs("dqlite-demo", "dqlite")
    directory = run("dqlite.toml", "valid", "--nemesis=partition:leader", "--time-limit=20")
    check_leaders_were_hit(directory, "partition")
    locked = [one for one in read_events(directory) if "database is locked" in str(one)]
    assert {one["type"] for one in locked} == {"info"}


def test_hazelcast_names_its_leader_and_is_not_blamed_for_a_kill(run):
    require_programs("java", "synapse_homeserver")  # that environment has the client library
    if "HAZELCAST_JAR" not in os.environ:
        pytest.skip("HAZELCAST_JAR is not set")
    file, options = "hazelcast/hazelcast.toml", ("--workload=ids", "--time-limit=20")
    check_leaders_were_hit(run(file, "valid", "--nemesis=pause:leader", *options), "pause")
    run(file, "allowed", "--nemesis=kill:all", *options)


def test_seaweedfs_filers_stay_different_after_kills(run):
    require_programs("weed")
    # Only some kills leave a gap, so the run has about fifteen.
    options = ("--nemesis=kill:leader", "--time-limit=60", "--interval=4", "--fault-duration=1")
    directory = run("seaweedfs.toml", "invalid", *options)
    check_leaders_were_hit(directory, "kill")
    assert any("did not converge" in one.summary for one in read_results(directory).verdicts)


def test_synapse_needs_a_login_and_keeps_its_token_out_of_the_store(run):
    require_programs("synapse_homeserver", "pg_config")
    directory = run("synapse/synapse.toml", "valid", "--nemesis=kill:all", "--time-limit=20", "--interval=8")
    assert not [path for path in directory.glob("*.*") if b"syt_" in path.read_bytes()]


@pytest.mark.parametrize(("idempotent", "outcome"), [(0, "invalid"), (1, "valid")])
def test_temporal_charges_twice_without_an_idempotency_key(run, idempotent, outcome):
    require_programs("temporal", "mariadbd", "uvicorn")
    fault = 'request:lose-response[at="request:POST /v1/charges from worker to payments" start=1 duration=6]'
    kill = "kill:all[start=12 duration=2]"  # a slow machine sends no charge for long after a restart
    options = (f"--nemesis={fault},{kill}", f"--setting=IDEMPOTENT={idempotent}", "--time-limit=20")
    directory = run("temporal/checkout.toml", outcome, *options)
    killed = {node for one in list_faults(directory, "kill") for node in one["nodes"]}
    assert killed == {"api", "db", "temporal", "worker"}
    if outcome == "invalid":
        page = (directory / "report.html").read_text()
        diagram = page.partition('<figure class="calls')[2].partition("</figure>")[0]
        assert diagram.count("<span>POST /v1/charges</span>") >= 2
        assert "StartWorkflowExecution" in diagram


def test_etcd_gets_maintenance_and_new_members(run):
    require_programs("etcd", "etcdctl")
    options = ("--nemesis=membership:replace,maintenance", "--time-limit=40", "--interval=8")
    logs = read_logs(run("etcd.toml", "valid", *options))
    for line in ("removed member", "defragmenting", "compact tree index"):
        assert line in logs


def test_minio_gets_each_nodes_drive_as_an_argument(run):
    require_programs("minio", "curl")
    directory = run("minio.toml", "valid", "--nemesis=none", "--time-limit=5")
    assert len([*directory.glob("nodes/*/data/test")]) == 4


def test_a_valkey_cluster_forms_without_a_script_and_keeps_its_data(run):
    require_programs("valkey-server", "valkey-cli", "django-admin")  # that environment has the client library
    directory = run(
        "valkey/valkey.toml", "valid", "--nemesis=kill:all[start=3 duration=1]", "--time-limit=12"
    )
    assert read_logs(directory).count("Cluster state changed: ok") >= 6


def test_django_gets_a_new_login_over_https_after_a_restart(run):
    require_programs("django-admin", "uvicorn", "openssl")
    directory = run(
        "django/django.toml", "valid", "--nemesis=kill:all[start=3 duration=1]", "--time-limit=15"
    )
    _, *starts = read_logs(directory).split("Uvicorn running on https://")
    assert ['"POST /admin/login/ HTTP/1.1" 302' in log for log in starts] == [True, True]
