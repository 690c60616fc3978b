"""A user's namespace in the test cluster."""

import json
import sys
import uuid
from contextlib import asynccontextmanager
from functools import partial

import yaml

from splitbrain.harness.worlds.conformance.suite import NODES
from tests.harness.worlds.kubernetes.objects import create_world, describe_workload
from tests.harness.worlds.kubernetes.private_cluster import kubectl

ECHO = """
import socket, sys
try:
    peer = socket.create_connection((sys.argv[1], 7002), 1)
    peer.send(b"echo")
    print(peer.recv(4).decode())
except OSError:
    pass
"""
RBAC = "rbac.authorization.k8s.io"


class Namespace:
    """A user's namespace, with the StatefulSet `db` and a pod that is not selected."""

    def __init__(self):
        self.name = f"shop-{uuid.uuid4().hex[:8]}"
        self.kubectl = partial(kubectl, f"--namespace={self.name}")
        self.options = {"pods": "app=db", "kube_namespace": self.name}

    def deploy(self, **pod):
        self.create(describe_workload("db", replicas=3, **pod), describe_workload("other"))

    def create(self, *objects):
        self.kubectl("create", "--filename=-", stdin=yaml.safe_dump_all(objects))
        self.kubectl("rollout", "status", "statefulset", "--timeout=120s")

    def get_pod(self, name):
        return json.loads(self.kubectl("get", "pod", name, "--output=json"))

    def can_reach(self, sender, receiver):
        address = self.get_pod(receiver)["status"]["podIP"]
        return "echo" in self.kubectl("exec", sender, "--", sys.executable, "-c", ECHO, address)

    def have_helpers_ended(self):
        return "running" not in self.kubectl("get", "pods", "-o=jsonpath={..ephemeralContainerStatuses}")

    def create_tester(self, kubeconfig, file):
        """Write the kubeconfig of an account without rights."""
        self.kubectl("create", "serviceaccount", "tester")
        config = json.loads(kubeconfig.read_text())
        config["users"][0]["user"] = {"token": self.kubectl("create", "token", "tester").strip()}
        file.write_text(json.dumps(config))

    def grant(self, kind, refusal):
        """Give the tester the rules that an error names, and return them."""
        name, rules = uuid.uuid4().hex, yaml.safe_load(str(refusal).partition("\n")[2])
        self.kubectl("create", "--filename=-", stdin=json.dumps(describe_rbac(kind, name, rules=rules)))
        options = f"--{kind.lower()}={name}", f"--serviceaccount={self.name}:tester"
        self.kubectl("create", f"{kind.lower()}binding", name, *options)
        return rules

    @asynccontextmanager
    async def adopt(self, directory):
        cluster = await create_world(**self.options).open(NODES, directory)
        try:
            yield cluster
        finally:
            await cluster.close()


def describe_rbac(kind, name, **fields):
    return {"apiVersion": f"{RBAC}/v1", "kind": kind, "metadata": {"name": name}, **fields}
