"""Follows the Jobs of manifests: their results, their logs, and their helpers if the network is closed.

A Job that fails also fails the set-up. Its output is stored as the log `Job-NAME`.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any

from splitbrain.harness.support.waiting import wait_until
from splitbrain.harness.worlds import InjectionError, SetupError
from splitbrain.harness.worlds.kubernetes import helper, pods
from splitbrain.harness.worlds.kubernetes.logs import LogCopier
from splitbrain.harness.worlds.kubernetes.replica import RunContext

_LOG_SECONDS = 10.0


class JobPod:
    """One attempt of a Job."""

    def __init__(self, job: str, run: RunContext, close_network: Callable[[], Awaitable[None]]) -> None:
        self.job = job
        self.pod: Any = None
        self.logs: dict[str, LogCopier] = {}
        self._run, self._close_network = run, close_network
        self._is_gone = False
        self._agent: helper.AgentConnection | None = None
        self._escort: asyncio.Task[None] | None = None

    @property
    def addresses(self) -> list[str]:
        return [] if self._has_ended else pods.list_addresses(self.pod)

    @property
    def _has_ended(self) -> bool:
        """Whether no container will run again. The pod's phase says so only after the helper's exit."""
        if self._is_gone or pods.is_leaving(self.pod):
            return True
        states = (one["state"].get("terminated") for one in pods.get_statuses(self.pod, "container").values())
        codes = [state["exitCode"] if state else None for state in states]
        is_final = not any(codes) or self.pod["spec"]["restartPolicy"] == "Never"
        return bool(codes) and None not in codes and is_final

    def update(self, pod: Any, *, is_gone: bool) -> None:
        self.pod, self._is_gone = pod, is_gone
        statuses = pods.get_statuses(pod, "initContainer", "container")
        if statuses.pop(pods.GATE, None) and self.addresses and self._escort is None:
            self._escort = asyncio.create_task(self._run_helper())
        for name, status in statuses.items():
            if name not in self.logs:
                file = self.get_log_path(name)
                self.logs[name] = LogCopier(self._run.api, pod["metadata"]["name"], file, lambda: None, False)
            self.logs[name].update(status, is_leaving=is_gone)

    def get_log_path(self, container: str) -> Path:
        suffix = f".{container}" * (container != pods.get_main_container(self.pod)["name"])
        return self._run.directory / f"Job-{self.job}{suffix}" / "log"  # no replica's name has a capital

    def check(self) -> None:
        """Raise SetupError if waiting for the pod is futile."""
        for status in pods.get_statuses(self.pod, "initContainer", "container").values():
            pods.check_image(self.pod, status)
        if (
            self._escort
            and self._escort.done()
            and (error := self._escort.exception())
            and not self._has_ended
        ):
            raise SetupError(f"the network of the Job {self.job} cannot be closed: {error}")

    async def request(self, message: Mapping[str, Any]) -> Any:
        """Send a request to the agent, if there is one. Raises InjectionError."""
        try:
            if self._agent is not None:
                return await self._agent.request(message)
        except InjectionError:
            if not self._has_ended:
                raise
        return None

    async def close(self) -> None:
        for log in self.logs.values():
            log.close()
        if self._escort is not None:
            self._escort.cancel()
            await asyncio.gather(self._escort, return_exceptions=True)

    async def _run_helper(self) -> None:
        """Close the pod's network before its containers start, and keep it current until they have ended."""
        run = self._run
        agent = await helper.start_agent(run.api, lambda: self.pod, run.helper_name, run.helper_image)
        try:
            await agent.request({"op": "count"}, helper.START_SECONDS)
            self._agent = agent
            await self._close_network()
            await agent.request({"op": "open gate"})
            await wait_until(lambda: self._has_ended, math.inf)
            await self._close_network()  # reads what was blocked
        finally:
            self._agent = None
            await agent.close()


class Jobs:
    """The Jobs of a run."""

    def __init__(self, run: RunContext, close_network: Callable[[], Awaitable[None]]) -> None:
        self.pods: dict[str, JobPod] = {}
        self._run, self._close_network = run, close_network
        self._names: set[str] = set()

    def expect(self, name: str) -> None:
        self._names.add(name)

    def update_pod(self, pod: Any, *, is_gone: bool) -> None:
        owner, uid = pods.get_controller(pod), pod["metadata"]["uid"]
        if owner.get("kind") == "Job" and owner["name"] in self._names:
            if uid not in self.pods:
                self.pods[uid] = JobPod(owner["name"], self._run, self._close_network)
            self.pods[uid].update(pod, is_gone=is_gone)

    async def fetch_is_complete(self, name: str) -> bool:
        """Return whether the Job is complete, and its logs are stored. Raises SetupError if it has failed."""
        api = self._run.api
        job = await asyncio.to_thread(
            api.request, "GET", f"/apis/batch/v1/namespaces/{api.namespace}/jobs/{name}"
        )
        found = {one["type"]: one for one in job["status"].get("conditions", ()) if one["status"] == "True"}
        if found.keys().isdisjoint(("Complete", "Failed")):
            for attempt in self._list_attempts(name):
                attempt.check()
            return False
        await wait_until(lambda: self._has_logs(name), _LOG_SECONDS)
        if "Failed" in found:
            raise SetupError(f"the Job {name} has failed: {self._explain_failure(name, found['Failed'])}")
        return True

    def is_running_steadily(self, name: str) -> bool:
        """Return whether all the Job's containers run, and none has ever ended."""
        attempts = self._list_attempts(name)
        statuses = [
            one for attempt in attempts for one in pods.get_statuses(attempt.pod, "container").values()
        ]
        return bool(statuses) and all(
            "running" in one["state"] and not one["restartCount"] for one in statuses
        )

    async def close(self) -> None:
        await asyncio.gather(*(one.close() for one in self.pods.values()))

    def _list_attempts(self, name: str) -> list[JobPod]:
        return [one for one in self.pods.values() if one.job == name]

    def _has_logs(self, name: str) -> bool:
        attempts = self._list_attempts(name)
        return bool(attempts) and all(
            pods.is_leaving(one.pod) and all(log.is_idle for log in one.logs.values()) for one in attempts
        )

    def _explain_failure(self, name: str, condition: Any) -> str:
        why = str(condition.get("message") or condition.get("reason"))
        for attempt in reversed(self._list_attempts(name)):
            for container, status in pods.get_statuses(attempt.pod, "container", "initContainer").items():
                for ending in reversed(pods.get_endings(status).values()):
                    if ending["exitCode"]:
                        how, log = pods.describe_exit(ending), attempt.get_log_path(container)
                        return f"{why}; its container {container} ended with {how} (log: {log})"
        return why
