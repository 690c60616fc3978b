"""Where a cluster's pods come from: manifests in a new namespace, or a selector in the user's namespace."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any

from splitbrain import ROOT
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.kubernetes import helper, permissions, pods
from splitbrain.harness.worlds.kubernetes.api import Api, ApiError
from splitbrain.harness.worlds.kubernetes.cluster import PodCluster
from splitbrain.harness.worlds.kubernetes.manifests import RESOURCES, WORKLOADS, Manifests, explain_malformed
from splitbrain.harness.worlds.kubernetes.permissions import Permission
from splitbrain.harness.worlds.kubernetes.replica import Replica
from splitbrain.harness.worlds.real.threads import run_on_thread


class ManifestCluster(PodCluster):
    """The pods of manifests, in a namespace that exists for one run."""

    _selector = pods.SERVICE_LABEL

    def __init__(self, manifests: Manifests, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._manifests = manifests
        self._guard: subprocess.Popen[bytes] | None = None
        """Deletes the namespace if the harness dies. None unless this run may have created it."""

    async def _acquire_pods(self, needed: frozenset[str]) -> None:
        await run_on_thread(self._create_objects)
        for service in self._manifests.services:
            for name, pod in self._manifests.list_replicas(service).items():
                self._replicas[name] = Replica(name, service, pod, self._context)

    def _create_objects(self) -> None:
        api, objects = self._api, list(self._manifests.adapt_to_run(self._context.helper_image))
        self._check_permissions(objects)
        # No other level of Pod Security allows the helper's NET_ADMIN.
        labels = {"splitbrain/run": self.run_name, "pod-security.kubernetes.io/enforce": "privileged"}
        removal = [sys.executable, "-P", "-m", Api.__module__, api.context, api.namespace]
        self._guard = subprocess.Popen(
            ["/bin/sh", "-c", 'read -r _ || exec "$@"', "guard", *removal],
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        try:
            api.request("POST", "/api/v1/namespaces", {"metadata": {"name": api.namespace, "labels": labels}})
        except ApiError as error:
            # After any other error, the namespace may exist and be ours.
            if HTTPStatus.BAD_REQUEST <= error.status < HTTPStatus.INTERNAL_SERVER_ERROR:
                self._guard.communicate(b"\n")
                self._guard = None
            raise
        for note in (f"namespace {api.namespace} in the context {api.context}", *self._manifests.notes):
            self._add_note(note)
        for one in objects:
            version, resource = one["apiVersion"], RESOURCES[one["apiVersion"], one["kind"]]
            path = resource if version == "v1" else f"/apis/{version}/namespaces/{api.namespace}/{resource}"
            try:
                api.request("POST", path, one, fieldValidation="Strict")
            except ApiError as error:
                raise SetupError(f"{self._locate(one)}: {error}") from error

    def _check_permissions(self, objects: Sequence[Any]) -> None:
        needed = [*permissions.BASIC, permissions.DELETION]
        needed += [Permission("", "namespaces", verb) for verb in ("create", "delete")]
        for one in objects:
            version, kind = one["apiVersion"], one["kind"]
            needed.append(Permission(version.rpartition("/")[0], RESOURCES[version, kind], "create"))
            try:
                needed += permissions.list_for_grant(self._api, one, objects)
                if kind in WORKLOADS:
                    needed += permissions.list_for_logins(one["spec"]["template"])
            except (LookupError, TypeError, AttributeError) as error:
                raise SetupError(f"{self._locate(one)}: {explain_malformed(error)}") from error
        permissions.check(self._api, needed, "a ClusterRole of its user")

    def _locate(self, one: Any) -> str:
        return f"{self._manifests.source}: {one['kind']} {one['metadata']['name']}"

    async def _release_pods(self) -> None:
        if self._guard is None:
            return
        try:
            await run_on_thread(self._api.delete_namespace)
        except ApiError as error:
            raise SetupError(f"delete the namespace {self._api.namespace} yourself: {error}") from error
        finally:
            self._guard.communicate(b"\n")


class AdoptedPodCluster(PodCluster):
    """Pods that ran before the run, and their replacements."""

    def __init__(self, selector: str, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._selector = selector
        self._uids: set[str] = set()

    async def _acquire_pods(self, needed: frozenset[str]) -> None:
        found = await asyncio.to_thread(self._check_pods, needed)
        self._replace_pods(found)
        for node, pod in zip(self.nodes, found, strict=True):
            name = pod["metadata"]["name"]
            is_renamed = pods.get_controller(pod)["kind"] in ("ReplicaSet", "DaemonSet")
            replica = Replica(node, pods.get_group(pod), None if is_renamed else name, self._context)
            replica.update(pod)
            self._replicas[node] = replica
            self._add_note(f"{node} is the pod {self._api.namespace}/{name}")

    def _check_pods(self, needed: frozenset[str]) -> Sequence[Any]:
        """Return the selected pods, if all can get a helper. This changes nothing."""
        api = self._api
        if len(found := find_pods(api, self._selector)) != len(self.nodes):
            raise SetupError(f"--pods={self._selector} selects {len(found)} pods, and not {len(self.nodes)}")
        rights = [*permissions.BASIC, *[permissions.DELETION] * ("stop" in needed)]
        rights += [one for pod in found for one in permissions.list_for_logins(pod)]
        permissions.check(api, rights, f"a Role in {api.namespace}")
        patch = helper.describe_helper(self._context.helper_name, self._context.helper_image)
        for name in (pod["metadata"]["name"] for pod in found):
            try:
                api.request("PATCH", f"pods/{name}/ephemeralcontainers", patch, dryRun="All")
            except ApiError as error:
                raise SetupError(
                    f"pod {name} needs an ephemeral container that is root with NET_ADMIN, NET_RAW and KILL; "
                    f"use a namespace whose policy allows that: {error}"
                ) from error
        return found

    async def _on_attach(self, replica: Replica) -> None:
        self._uids.add(replica.pod["metadata"]["uid"])
        await super()._on_attach(replica)
        if any(replica.name in link for link in (*self._cut, *self._shapes)):
            self._add_note(
                f"the new pod of {replica.name} may have run briefly before the network faults applied"
            )

    def _is_own_event(self, event: Any) -> bool:
        return event["involvedObject"].get("uid") in self._uids

    async def _release_pods(self) -> None:
        """Do nothing: the agents have undone their faults, and Kubernetes restarts what was killed."""


def find_pods(api: Api, selector: str) -> list[Any]:
    """Return the selected pods in the order of their names. Raises SetupError if one cannot be a node."""
    try:
        listed = api.request("GET", "pods", labelSelector=selector)["items"]
    except ApiError as error:
        if error.status == HTTPStatus.FORBIDDEN:
            permissions.check(api, permissions.BASIC, f"a Role in {api.namespace}")
        raise
    found = {pod["metadata"]["name"]: pod for pod in listed if not pods.is_leaving(pod)}
    if not found:
        raise SetupError(f"--pods={selector}: no pod in the namespace {api.namespace} has these labels")
    for name, pod in found.items():
        try:
            pods.check_pod_is_confined(pod["spec"])
            if not pods.get_controller(pod) or pod["spec"]["restartPolicy"] != "Always":
                raise SetupError("nothing would replace or restart it; select only the pods of a controller")
        except SetupError as error:
            raise SetupError(f"--pods={selector}: pod {name}: {error}") from None
    return [found[name] for name in sorted(found, key=lambda name: (len(name), name))]
