"""What keeps manifests from acting outside their run, and what they keep."""

import base64
import re
import traceback
from unittest.mock import Mock

import pytest

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.kubernetes import keys, memory, variables
from splitbrain.harness.worlds.kubernetes.agent import PROBE_PORT
from splitbrain.harness.worlds.kubernetes.api import ApiError
from splitbrain.harness.worlds.kubernetes.manifests import read_manifests
from tests.harness.worlds.kubernetes.namespaces import RBAC
from tests.harness.worlds.kubernetes.objects import (
    create_world,
    describe_job,
    describe_object,
    describe_service,
    describe_workload,
    write_manifests,
)

client = pytest.importorskip("kubernetes.client")

DB = describe_workload("db", ["db"], 3)


@pytest.fixture
def read(tmp_path):
    return lambda *objects, **options: read_manifests(write_manifests(tmp_path, *objects), "run", **options)


def compare_with_model(table, name):
    model, listed = getattr(client, name), [*table.harmless.split(), *table.rules]
    assert sorted(listed) == sorted(model.attribute_map.values()), name
    for attribute, key in model.attribute_map.items():
        if isinstance(table.rules.get(key), keys.Table):
            compare_with_model(table.rules[key], re.search(r"V1\w+", model.openapi_types[attribute])[0])


@pytest.mark.parametrize("kind", keys.OBJECTS)
def test_each_key_of_the_official_models_is_classified_once(kind):
    compare_with_model(keys.OBJECTS[kind], f"V1{kind}")


def test_unknown_keys_stay_with_a_note(read):
    workload = describe_workload("db", container={"securityContext": {"hostGpu": True}}, hostClock=True)
    manifests = read(workload, service := describe_service("db", 1, anycast=True))
    assert [one["spec"] for one in manifests.objects] == [workload["spec"], service["spec"]]
    assert [note.partition(" is unknown")[0] for note in manifests.notes] == [
        "StatefulSet db: `hostGpu` of the container main",
        "StatefulSet db: `hostClock`",
        "Service db: `anycast`",
    ]


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("privileged", True),
        ("capabilities", {"add": ["SYS_MODULE"]}),
        ("procMount", "Unmasked"),
        ("seLinuxOptions", {"type": "spc_t"}),
        ("seLinuxOptions", {"user": "root"}),
        ("seccompProfile", {"type": "Unconfined"}),
        ("appArmorProfile", {"type": "Unconfined"}),
    ],
)
def test_a_refusal_names_the_container_and_a_remedy_that_works(read, key, value):
    init = {"name": "raise-map-count", "securityContext": {key: value}}
    search = describe_workload("search", initContainers=[init])
    message = f"StatefulSet search: `{key}.*` of the init container raise-map-count .* --share=search.{key}$"
    with pytest.raises(SetupError, match=message):
        read(search)
    assert read(search, share=[f"search.{key}"]).objects[0]["spec"] == search["spec"]


@pytest.mark.parametrize(
    ("pod", "key"),
    [
        ({"hostNetwork": True}, "hostNetwork"),
        ({"volumes": [{"name": "v", "futureDisk": {}}]}, "futureDisk"),
        (
            {"volumes": [{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": {"selector": {}}}}}]},
            "selector",
        ),
    ],
)
def test_share_does_not_allow_the_machine_or_its_data(read, pod, key):
    with pytest.raises(SetupError, match=f"`{key}`.*; remove that$"):
        read(describe_workload("db", **pod), share=[f"db.{key}"])


def test_harmless_values_pass_without_a_note(read):
    context = {"seccompProfile": {"type": "RuntimeDefault"}, "seLinuxOptions": {"level": "s0"}}
    probe = {"httpGet": {"host": "", "port": 1}}
    workload = describe_workload(
        "db",
        container={"securityContext": context | {"privileged": False}, "livenessProbe": probe},
        securityContext={"sysctls": [{"name": "net.ipv4.tcp_keepalive_time", "value": "1"}]},
        hostNetwork=False,
    )
    manifests = read(workload, describe_service("db", 1, type="ClusterIP", clusterIP="None"))
    assert (manifests.objects[0]["spec"], manifests.notes, manifests.warnings) == (workload["spec"], [], [])


def describe_labelled(**pod):
    workload = describe_workload("db", **pod)
    workload["metadata"]["labels"] = {"app": "db"}
    workload["spec"]["template"]["metadata"] = {
        "labels": dict.fromkeys(("app", "role", "zone", "team"), "db"),
        "annotations": {"prometheus.io/scrape": "true", "kubectl.kubernetes.io/default-container": "main"},
    }
    return workload


def read_field(path):
    return {"container": {"env": [{"name": "X", "valueFrom": {"fieldRef": {"fieldPath": path}}}]}}


BINDING = describe_object("RoleBinding", "b", f"{RBAC}/v1")
FINDER = {"command": ["db", "--peers=role=db"]}


@pytest.mark.parametrize(
    ("pod", "others", "share", "kept"),
    [
        ({}, [], [], ""),
        ({}, [describe_service("db", 1, selector={"role": "db"})], [], "role"),
        ({"topologySpreadConstraints": [{"matchLabelKeys": ["zone"]}]}, [], [], "zone"),
        (
            {},
            [
                describe_object(
                    "PodDisruptionBudget",
                    "b",
                    "policy/v1",
                    spec={"selector": {"matchExpressions": [{"key": "team"}]}},
                )
            ],
            [],
            "team",
        ),
        (read_field("metadata.labels['zone']"), [], [], "zone"),
        (read_field("metadata.annotations['prometheus.io/scrape']"), [], [], "prometheus.io/scrape"),
        (read_field("metadata.labels"), [], [], "role team zone"),
        (FINDER, [], [], ""),
        (FINDER, [BINDING], [], "role"),
        ({"command": ["kubectl", "get", "pods", "-lrole=db"]}, [BINDING], [], "role"),
        ({"command": ["kubectl", "-o", "jsonpath={.metadata.labels.zone}"]}, [BINDING], [], "zone"),
        (
            {"command": [r"{.metadata.annotations.prometheus\.io/scrape}"]},
            [BINDING],
            [],
            "prometheus.io/scrape",
        ),
        ({"container": {"lifecycle": {"postStart": {"exec": FINDER}}}}, [BINDING], [], "role"),
        ({"container": {"readinessProbe": {"exec": FINDER}}}, [BINDING], [], "role"),
        ({}, [], ["db.labels"], "role team zone"),
        ({}, [], ["annotations"], "prometheus.io/scrape"),
        ({}, [], ["team", "prometheus.io/*"], "team prometheus.io/scrape"),
    ],
)
def test_only_labels_that_the_run_needs_stay(read, pod, others, share, kept):
    workload = read(describe_labelled(**pod), *others, share=share).objects[0]
    metadata = workload["spec"]["template"]["metadata"]
    expected = {"app", "kubectl.kubernetes.io/default-container", *kept.split()}
    assert {*metadata["labels"], *metadata["annotations"]} == expected
    assert bool(workload["metadata"]["labels"]) == ("db.labels" in share)


def test_dropped_keys_are_named_on_every_kind(read):
    claim = describe_object("PersistentVolumeClaim", "c", labels={"backup": "daily"}, spec={})
    account = describe_object("ServiceAccount", "a", annotations={"eks.amazonaws.com/role-arn": "x"})
    account["metadata"]["finalizers"] = ["example.com/keep"]
    manifests = read({**DB, "spec": {**DB["spec"], "volumeClaimTemplates": [claim]}}, account)
    assert not re.search("backup|role-arn|finalizers", str(manifests.objects))
    assert re.search("finalizers.*labels backup.*--share=labels.*role-arn", str(manifests.notes))


def test_outside_hosts_are_named_without_passwords(tmp_path):
    inside = ("db", "db-1.db", "$(POD).db", "db.$(NS).svc.cluster.local", "kubernetes.default.svc", "legacy")
    env = [
        {"name": "NS", "valueFrom": {"fieldRef": {"fieldPath": "metadata.namespace"}}},
        {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
        {"name": "PEERS", "value": ",".join(f"http://{host}:1" for host in inside)},
        {"name": "DATABASE_URL", "valueFrom": {"secretKeyRef": {"name": "login", "key": "url"}}},
        {"name": "OTHER", "value": "redis://$(CACHE):1"},
    ]
    url = base64.b64encode(b"postgres://ann:hunter2@pg.example.com/shop").decode()
    source = write_manifests(
        tmp_path,
        describe_workload("db", container={"env": env, "envFrom": [{"configMapRef": {"name": "settings"}}]}),
        describe_service("db", 1),
        describe_object("Secret", "login", data={"url": url}),
        describe_object("ConfigMap", "settings", data={"CACHE": "db.production"}),
        describe_object(
            "Service", "legacy", spec={"type": "ExternalName", "externalName": "old.example.org"}
        ),
    )
    warnings = create_world(manifests=source).list_warnings()
    assert [re.search(r"host (\S+) in (\w+)", one).groups() for one in warnings] == [
        ("pg.example.com", "DATABASE_URL"),
        ("db.production", "OTHER"),
        ("old.example.org", "externalName"),
    ]
    assert "hunter2" not in str(warnings)


@pytest.mark.parametrize(
    ("value", "expected"),
    [("$(P)", "s3"), ("$$(P)", "$(P)"), ("a$(LATER)$", "a$(LATER)$"), ("$(FILE)$(NAME)", "$(P)db-0")],
)
def test_variables_are_expanded_as_by_the_kubelet(value, expected):
    env = [
        {"name": "P", "value": "s3"},
        {"name": "NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
    ]
    env += [{"name": "PASSWORD", "value": value}, {"name": "LATER", "value": "x"}]
    container = {"name": "main", "env": env, "envFrom": [{"configMapRef": {"name": "c"}}]}
    pod = {"metadata": {"name": "db-0"}, "spec": {"containers": [container]}}
    server = Mock(request=Mock(return_value={"kind": "ConfigMap", "data": {"FILE": "$(P)"}}))
    assert variables.fetch_variables(server, pod)["PASSWORD"] == expected


def test_scalars_are_read_as_by_kubectl(tmp_path):
    data = "{since: 2024-01-01T00:00:00Z, day: 2024-01-01, at: 12:30, sign: =, 9000: '0o17', mode: 0o17}"
    (tmp_path / "c.yaml").write_text(
        f"{{apiVersion: v1, kind: ConfigMap, metadata: {{name: c}}, data: {data}}}"
    )
    write_manifests(tmp_path, DB)
    texts = {"since": "2024-01-01T00:00:00Z", "day": "2024-01-01", "at": "12:30", "sign": "=", "9000": "0o17"}
    assert read_manifests(str(tmp_path)).objects[1]["data"] == texts | {"mode": 15}


@pytest.mark.parametrize(
    ("spec", "directions"),
    [({}, ["Ingress"]), ({"egress": [{}]}, ["Ingress", "Egress"]), ({"policyTypes": ["Egress"]}, ["Egress"])],
)
def test_probes_pass_each_network_policy_and_nothing_more_is_isolated(read, spec, directions):
    spec = {"podSelector": {"matchLabels": {"app": "db"}}, **spec}
    policy = describe_object("NetworkPolicy", "p", "networking.k8s.io/v1", spec=spec)
    given, added, workload = (one["spec"] for one in read(DB, policy).adapt_to_run("helper"))
    assert (given, added.pop("podSelector"), added.pop("policyTypes")) == (
        spec,
        spec["podSelector"],
        directions,
    )
    assert [*added] == [one.lower() for one in directions]
    for (rule,) in added.values():
        assert rule.pop("ports") == [{"protocol": "UDP", "port": PROBE_PORT}]
        ((peer,),) = rule.values()
        assert peer["podSelector"]["matchExpressions"][0]["key"] in workload["template"]["metadata"]["labels"]


def test_hooks_are_ordered_by_stage_weight_and_name(read):
    jobs = [("e", "post-install", -1), ("d", None, 0), ("c", "pre-install", 10), ("b", "pre-install", 10)]
    jobs += [("z", "pre-install,pre-upgrade", 9), ("test", "test", 0)]
    manifests = read(
        DB, *(describe_job(name, "", *hook) for name, *hook in jobs), describe_object("Secret", "s")
    )
    assert [one["metadata"]["name"] for one in manifests.adapt_to_run("helper")] == [*"szbcd", "db", "e"]


@pytest.mark.parametrize(("hook", "order"), [("pre-install", "a db z"), ("post-install", "a z db")])
def test_a_database_that_is_a_hook_precedes_the_hooks_that_need_it(read, hook, order):
    annotations = {"helm.sh/hook": hook, "helm.sh/hook-weight": "2"}
    jobs = describe_job("z", "", "pre-install", 3), describe_job("a", "", "pre-install", 1)
    manifests = read(*jobs, {**DB, "metadata": {"name": "db", "annotations": annotations}})
    assert [one["metadata"]["name"] for one in manifests.adapt_to_run("helper")] == order.split()


def test_an_empty_entry_of_a_secret_or_a_config_map_stays(read):
    secret = describe_object("Secret", "s", data={"password": None}, stringData={"user": None})
    _, secret, settings = read(DB, secret, describe_object("ConfigMap", "c", data={"flags": None})).objects
    assert variables.decode_data(secret) == {"password": "", "user": ""}
    assert settings["data"] == {"flags": ""}


@pytest.mark.parametrize(
    "password", ["hunter2: x", "*hunter2", "!hunter2", "!hunter2!x", "@hunter2", '"hunter2']
)
def test_a_syntax_error_has_its_line_and_not_the_password(tmp_path, password):
    (tmp_path / "s.yaml").write_text(f"kind: Secret\nstringData:\n  password: {password}")
    with pytest.raises(SetupError, match=r"s\.yaml: .*line 3, column") as raised:
        read_manifests(str(tmp_path))
    assert "hunter2" not in "".join(traceback.format_exception(raised.value, limit=0))


def limit(size, **container):
    return {"name": size, "resources": {"limits": {"cpu": 1, "memory": size}}, **container}


@pytest.mark.parametrize(
    ("spec", "mebibytes"),
    [
        ({"containers": [limit("1Mi"), limit("2Mi")]}, 3),
        ({"containers": [limit("1Mi"), {"name": "free"}]}, 0),
        ({"containers": [limit("1Mi")], "initContainers": [{"name": "free"}]}, 0),
        (
            {
                "containers": [limit("1Mi")],
                "initContainers": [limit("2Mi", restartPolicy="Always"), limit("4Mi")],
            },
            6,
        ),
        ({"containers": [{"name": "free"}], **limit("1Gi")}, 1024),
    ],
)
def test_a_pods_limit(spec, mebibytes):
    assert memory.find_limit(spec) == (mebibytes << 20 or None)


@pytest.mark.parametrize(
    ("size", "used", "is_shared", "is_refused"),
    [
        ("128Mi", "10Mi", False, False),
        ("128Mi", "100Mi", False, True),
        ("128Mi", "100Mi", True, False),
        ("128Mi", None, False, True),
        ("2Gi", None, False, False),
    ],
)
def test_the_room_for_the_helper_without_access_to_the_kubelet(size, used, is_shared, is_refused):
    def request(method, path, **query):
        if used is None or "metrics.k8s.io" not in path:
            raise ApiError("forbidden", 403)
        return {"containers": [{"usage": {"memory": used}}]}

    pod = {"metadata": {"name": "p"}, "spec": {"containers": [limit(size)]}}
    if is_refused:
        with pytest.raises(SetupError, match="--share=memory"):
            memory.check_room_for_helper(Mock(request=request), pod, is_shared=is_shared)
    else:
        assert "the helper takes" in memory.check_room_for_helper(
            Mock(request=request), pod, is_shared=is_shared
        )
