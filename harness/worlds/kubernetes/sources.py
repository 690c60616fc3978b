"""Where a cluster's pods come from: manifests in a new namespace, or a selector in the user's namespace."""

from __future__ import annotations

import asyncio
import math
import os
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import Any

from splitbrain import ROOT
from splitbrain.harness.support.waiting import wait_until
from splitbrain.harness.worlds import InjectionError, SetupError
from splitbrain.harness.worlds.kubernetes import helper, memory, permissions, pods
from splitbrain.harness.worlds.kubernetes.api import Api, ApiError, call_in_background
from splitbrain.harness.worlds.kubernetes.cluster import PodCluster
from splitbrain.harness.worlds.kubernetes.jobs import JobPod, Jobs
from splitbrain.harness.worlds.kubernetes.manifests import (
    RESOURCES,
    WORKLOADS,
    Manifests,
    Stage,
    explain_malformed,
)
from splitbrain.harness.worlds.kubernetes.permissions import Permission
from splitbrain.harness.worlds.kubernetes.replica import Replica
from splitbrain.harness.worlds.real.threads import run_on_thread

_HOOK_SECONDS = 30.0
"""How long post-install hooks wait for ready pods. Some pods become ready only through such a hook."""
_JOB_POLL_SECONDS = 0.5
_LAST_REQUEST_SECONDS = 5.0
_ENDLESS_JOB_SECONDS = helper.START_SECONDS - 10.0
"""After this wait, a Job that is no hook and still runs is taken for one that runs for ever."""
_GET_JOBS = Permission("batch", "jobs", "get")


class ManifestCluster(PodCluster):
    """The pods of manifests, in a namespace that exists for one run."""

    _selector = ""

    def __init__(self, manifests: Manifests, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._manifests = manifests
        self._guard: subprocess.Popen[bytes] | None = None
        """Deletes the namespace if the harness dies. None unless this run may have created it."""
        self._objects: list[Any] = []
        self._jobs = Jobs(self._context, self._close_network)
        self._service_addresses: list[str] = []
        self._own_addresses: set[str] = set()
        """All that the run has ever had. A deleted pod's address is blocked too."""
        self.blocked: dict[str, str] = {}
        """A pod that has tried each outside address."""

    async def _acquire_pods(self, needed: frozenset[str]) -> None:
        await run_on_thread(self._create_namespace)
        for service in self._manifests.services:
            for name, pod in self._manifests.list_replicas(service).items():
                self._replicas[name] = Replica(name, service, pod, self._context)

    async def _start_pods(self) -> int:
        awaited, stage = [], Stage.CONFIGURATION
        for one in self._objects:
            name, previous, stage = one["metadata"]["name"], stage, self._manifests.get_stage(one)
            if previous < stage == Stage.POST_INSTALL:
                await wait_until(lambda: not self._explain_not_ready(math.inf), _HOOK_SECONDS)
            if is_job := one["kind"] == "Job":
                self._jobs.expect(name)
            await run_on_thread(self._create, one)
            if is_job and (one["spec"].get("suspend") or one["spec"].get("parallelism") == 0):
                self._add_note(f"the Job {name} is suspended, so the run does not wait for it")
            elif is_job and not await run_on_thread(permissions.is_allowed, self._api, _GET_JOBS):
                self._add_note(f"the run does not wait for the Job {name}, because it lacks `get` for jobs")
            elif is_job:
                awaited.append(name)
                if stage != Stage.INSTALL:
                    await self._await_jobs([name])
        await self._await_jobs(awaited, _ENDLESS_JOB_SECONDS)
        # A service may exit again and again until a Job has migrated its schema.
        found = (
            pods.get_statuses(pod, "initContainer", "container") for pod in self._pods.values() if awaited
        )
        return max((status["restartCount"] for statuses in found for status in statuses.values()), default=0)

    async def _await_jobs(self, names: Sequence[str], endless_seconds: float = math.inf) -> None:
        pending, clock = [*names], asyncio.get_running_loop().time
        deadline = clock() + endless_seconds

        async def explain() -> str:
            self._explain_not_ready(math.inf)  # raises if a replica will never be ready
            pending[:] = [name for name in pending if not await self._jobs.fetch_is_complete(name)]
            for name in [*filter(self._jobs.is_running_steadily, pending)] if clock() > deadline else ():
                pending.remove(name)
                self._add_note(
                    f"the Job {name} still runs after {endless_seconds:g} s, so the run begins beside it; "
                    "a Deployment would not be awaited"
                )
            return f"the Job {pending[0]} is not complete" if pending else ""

        await self._await_start(explain, _JOB_POLL_SECONDS)

    def _update_pod(self, pod: Any, is_gone: bool) -> None:
        super()._update_pod(pod, is_gone)
        if not self._closed.is_set():
            self._jobs.update_pod(pod, is_gone=is_gone)

    async def _apply_network_faults(self) -> None:
        await super()._apply_network_faults()
        if self._manifests.is_closed:
            await self._close_network()

    async def _close_network(self) -> None:
        """Let each pod reach the run's present pods and Services. A new pod's gate opens only afterwards."""
        members: list[Replica | JobPod] = [*self._replicas.values(), *self._jobs.pods.values()]

        async def send(member: Replica | JobPod) -> None:
            addresses = [*self._service_addresses, *(address for one in members for address in one.addresses)]
            self._own_addresses.update(addresses)
            blocked = await member.request({"op": "close network", "addresses": addresses})
            name = member.name if isinstance(member, Replica) else f"the Job {member.job}"
            self.blocked.update(dict.fromkeys(blocked or (), name))
            for address in self._own_addresses.intersection(self.blocked):
                del self.blocked[address]

        await asyncio.gather(*map(send, members))

    async def close(self) -> None:
        try:
            if self._manifests.is_closed and not self._closed.is_set():
                with suppress(InjectionError, TimeoutError):  # reads what was blocked, which is only a hint
                    await asyncio.wait_for(self._close_network(), _LAST_REQUEST_SECONDS)
        finally:
            await super().close()

    def _create_namespace(self) -> None:
        api, self._objects = self._api, list(self._manifests.adapt_to_run(self._context.helper_image))
        self._check_permissions(self._objects)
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
        place = f"namespace {api.namespace} in the context {api.context}"
        for note in (place, *self._manifests.notes, *self._manifests.warnings):
            self._add_note(note)

    def _create(self, one: Any) -> None:
        api, version, resource = self._api, one["apiVersion"], RESOURCES[one["apiVersion"], one["kind"]]
        path = resource if version == "v1" else f"/apis/{version}/namespaces/{api.namespace}/{resource}"
        try:
            created = api.request("POST", path, one, fieldValidation="Strict")
            if one["kind"] == "Service" and self._manifests.is_closed:
                created = created or api.request("GET", f"{path}/{one['metadata']['name']}")
                self._service_addresses += set(created["spec"].get("clusterIPs", ())) - {"None"}
        except ApiError as error:
            raise SetupError(f"{self._locate(one)}: {error}") from error

    def _check_permissions(self, objects: Sequence[Any]) -> None:
        needed = [*permissions.BASIC, permissions.DELETION]
        needed += [Permission("", "namespaces", verb) for verb in ("create", "delete")]
        for one in objects:
            version, kind = one["apiVersion"], one["kind"]
            needed.append(Permission(version.rpartition("/")[0], RESOURCES[version, kind], "create"))
            needed += [Permission("", "services", "get")] * (kind == "Service" and self._manifests.is_closed)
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
            await self._jobs.close()
            await run_on_thread(self._api.delete_namespace)
        except ApiError as error:
            raise SetupError(f"delete the namespace {self._api.namespace} yourself: {error}") from error
        finally:
            self._guard.communicate(b"\n")


class AdoptedPodCluster(PodCluster):
    """Pods that ran before the run, and their replacements."""

    def __init__(self, selector: str, *arguments: Any, shares_memory: bool = False) -> None:
        super().__init__(*arguments)
        self._shares_memory = shares_memory
        self._selector = selector
        self._uids: set[str] = set()

    async def _acquire_pods(self, needed: frozenset[str]) -> None:
        found = await asyncio.to_thread(self._check_pods, needed)
        check = partial(memory.check_room_for_helper, self._api, is_shared=self._shares_memory)
        checks = (asyncio.wrap_future(call_in_background(partial(check, pod))) for pod in found)
        for warning in filter(None, await asyncio.gather(*checks)):
            self._add_note(warning)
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
