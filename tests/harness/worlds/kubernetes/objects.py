"""Manifests and worlds for the tests."""

import sys

import yaml

from splitbrain.harness.worlds.conformance.suite import PROBE_ARGUMENTS
from splitbrain.harness.worlds.kubernetes.world import Kubernetes
from tests.harness.worlds.kubernetes.private_cluster import CONTEXT

PROBE = [sys.executable, *PROBE_ARGUMENTS]


def describe_workload(name, command=PROBE, replicas=1, kind="StatefulSet", container=(), **pod):
    main = {
        "name": "main",
        "image": "python:test",
        "command": command,
        "workingDir": "/srv",
        "env": [
            {"name": "PROBE_OF", "value": name},
            {"name": "ADDRESS", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
        ],
        "volumeMounts": [{"name": "data", "mountPath": "/srv/data"}],
        **dict(container),
    }
    pod = {"containers": [main], "volumes": [{"name": "data", "emptyDir": {}}], **pod}
    template = {"metadata": {"labels": {"app": name}}, "spec": {"terminationGracePeriodSeconds": 5, **pod}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    if kind == "StatefulSet":
        spec |= {"serviceName": name, "podManagementPolicy": "Parallel"}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def describe_service(name, port, **spec):
    spec = {"selector": {"app": name}, "ports": [{"port": port}], "publishNotReadyAddresses": True, **spec}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def write_manifests(directory, *objects):
    (directory / "app.yaml").write_text(yaml.safe_dump_all(objects))
    return str(directory / "app.yaml")


def create_world(**options):
    world = Kubernetes()
    world.options |= {"kube-context": CONTEXT} | {
        name.replace("_", "-"): one for name, one in options.items()
    }
    return world


def describe_object(kind, name, version="v1", annotations=(), labels=(), **fields):
    metadata = {"name": name, "annotations": dict(annotations), "labels": dict(labels)}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def describe_job(name, script, hook=None, weight=0, image="busybox:1.37", **spec):
    pod = {
        "containers": [{"name": "main", "image": image, "command": ["sh", "-c", script]}],
        "restartPolicy": "Never",
    }
    annotations = {"helm.sh/hook": hook, "helm.sh/hook-weight": str(weight)} if hook else {}
    return describe_object(
        "Job", name, "batch/v1", annotations, spec={"backoffLimit": 0, "template": {"spec": pod}, **spec}
    )
