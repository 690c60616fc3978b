"""What the kubernetes world accepts, changes and refuses before it contacts a cluster."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from splitbrain.harness import trust
from splitbrain.harness.options import WrongOption, resolve, stored, validate
from splitbrain.harness.options.parsing import parse_run_options
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.kubernetes import egress
from splitbrain.harness.worlds.kubernetes.manifests import read_manifests
from splitbrain.harness.worlds.links.nft import NftablesError
from tests.harness.worlds.kubernetes.objects import describe_service, describe_workload, write_manifests
from tests.support.commands import SPLITBRAIN, run

DB = describe_workload("db", ["db"], 3)


@pytest.fixture(autouse=True)
def _without_clusters(tmp_path, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "none"))
    monkeypatch.chdir(tmp_path)
    write_manifests(tmp_path, DB)


def describe_with_capabilities(*added):
    return describe_workload("web", container={"securityContext": {"capabilities": {"add": list(added)}}})


def parse(text):
    options, _ = resolve.fill_in_world(parse_run_options(text.split()))
    validate.validate_options(options)
    return options


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("--manifests=app.yaml", "the current context is never used"),
        ("--manifests=app.yaml --kube-context=", "--kube-context: it is empty"),
        ("--kube-context=c", "either --manifests"),
        ("--kube-context=c --pods=a=b", "--kube-namespace"),
        ("--kube-context=c --pods=a=b --kube-namespace=a/../b", "--kube-namespace"),
        ("--kube-context=c --pods= --kube-namespace=n", "--pods: it is empty"),
        ("--kube-context=c --manifests=app.yaml --kube-namespace=n", "no effect without --pods"),
        ("--kube-context=c --manifests=app.yaml --services=web", "'web', only db"),
        ("--kube-context=c --manifests=app.yaml --share=x", "--share=x: it has no such label"),
        ("--kube-context=c --pods=a=b --kube-namespace=n --share=labels", "takes only `memory`"),
        ("--kube-context=c --pods=a=b --kube-namespace=n --egress=deny", "use --manifests"),
        ("--kube-context=c --manifests=app.yaml --nodes=2", "--manifests has the 3 nodes"),
        ("--kube-context=c --manifests=other.yaml", "other.yaml: No such file"),
    ],
)
def test_wrong_options_are_refused(text, message):
    with pytest.raises(WrongOption, match=message):
        parse(text)


@pytest.mark.parametrize(("command", "status"), [("test", 4), ("hunt", 64)])
def test_an_unknown_context_is_refused_before_a_run_is_stored(tmp_path, command, status):
    done = run(
        [*SPLITBRAIN, command, "--system=etcd", "--manifests=app.yaml", "--kube-context=typo"], tmp_path
    )
    assert done.returncode == status
    assert done.stderr.count("kubectl config get-contexts") == 1
    assert not [*tmp_path.glob("store/*/test.json")]


def test_each_run_has_its_own_nodes_and_a_stored_one_needs_trust():
    options = parse("--system=etcd --ports=2379:1 --manifests=app.yaml --kube-context=c")
    assert (options.world, resolve.list_node_names(options)) == ("kubernetes", ["db-0", "db-1", "db-2"])
    assert not resolve.list_occupied_hosts(options)
    with pytest.raises(trust.TrustRequired, match="--manifests"):
        stored.check_options_are_allowed(Path("test.json"), options)


@pytest.mark.parametrize(
    ("one", "message"),
    [
        ({**DB, "metadata": {"name": "web", "namespace": "production"}}, "remove `namespace`"),
        (DB, "another service"),
        (describe_workload("../up"), "name is invalid"),
        (describe_workload("web", hostNetwork=True), "hostNetwork"),
        (describe_workload("web", kind="Deployment", hostPID=True), "hostPID"),
        (describe_workload("web", volumes=[{"name": "data", "hostPath": {"path": "/x"}}]), "hostPath"),
        (describe_workload("web", container={"ports": [{"hostPort": 1}]}), "hostPort"),
        (describe_workload("web", container={"securityContext": {"privileged": True}}), "privileged"),
        (describe_workload("web", replicas="many"), "no valid Kubernetes object"),
        ({**describe_service("web", 1, volumeName="v"), "kind": "PersistentVolumeClaim"}, "existing volume"),
        (
            {**DB, "spec": {"volumeClaimTemplates": [{"spec": {"storageClassName": ""}}]}},
            "empty storage",
        ),
        (describe_with_capabilities("CHOWN", "SYS_TIME"), "SYS_TIME"),
        (describe_with_capabilities("ALL"), "ALL"),
        ({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "data": {"k": "a"}}, "Secret s: "),
        (describe_workload("web", container={"env": [{"value": "a"}]}), "web: .* lacks 'name'"),
        ({"services": {}}, "lacks 'kind'"),
    ],
)
def test_wrong_objects_are_refused_with_their_place(tmp_path, one, message):
    with pytest.raises(SetupError, match=f"app.yaml: .*{message}"):
        read_manifests(write_manifests(tmp_path, DB, one))


def test_nothing_outside_the_namespace_is_created_or_exposed(tmp_path):
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "all"}}
    service = describe_service("db", 1, type="LoadBalancer", externalIPs=["192.0.2.1"])
    manifests = read_manifests(write_manifests(tmp_path, DB, role, service), "run")
    created = list(manifests.adapt_to_run("helper"))
    assert [(one["kind"], one["metadata"]["namespace"]) for one in created] == [
        ("Service", "run"),
        ("StatefulSet", "run"),
    ]
    assert created[0]["spec"] == describe_service("db", 1)["spec"]
    assert [note.split()[:2] for note in manifests.notes] == [["ClusterRole", "all"], ["Service", "db"]]


def test_priorities_are_dropped_and_confined_capabilities_stay(tmp_path):
    urgent = describe_workload(
        "db", ["db"], 3, priorityClassName="high", priority=9, preemptionPolicy="Never"
    )
    web = describe_with_capabilities("IPC_LOCK", "cap_chown")
    manifests = read_manifests(write_manifests(tmp_path, urgent, web))
    assert [one["spec"] for one in manifests.objects] == [DB["spec"], web["spec"]]
    assert len(manifests.notes) == 3


@pytest.mark.parametrize("source", ["app.yaml,chart", "chart/templates"])
def test_a_chart_must_come_first(source):
    Path("chart/templates").mkdir(parents=True)
    Path("chart/Chart.yaml").touch()
    with pytest.raises(SetupError, match="name the chart chart first"):
        read_manifests(source)


def test_a_chart_is_rendered_again_only_after_a_change(tmp_path, monkeypatch):
    Path("chart").mkdir()
    Path("chart/Chart.yaml").touch()
    Path("helm").write_text("#!/bin/sh\nprintf x >>calls\ncat app.yaml\n")
    Path("helm").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    read_manifests("chart")
    read_manifests("chart")
    Path("chart/values.yaml").touch()
    read_manifests("chart")
    assert Path("calls").read_text() == "xx"


def test_a_pod_that_cannot_close_its_network_names_the_setting():
    def refuse(commands):
        raise NftablesError("No such file or directory")

    with pytest.raises(NftablesError, match="use --egress=allow: No such file"):
        egress.close_network(SimpleNamespace(run=refuse), [])
