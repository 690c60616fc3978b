"""Follows one replica through its containers and pods: its helper, its logs and its exits.

A node's log has the output of all its successive containers. Sidecars have their own logs, and the log
`Events` has the pods' events. A signal such as SIGABRT during a graceful stop is a crash. An eviction is not
blamed on the system.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import Any

from splitbrain.harness.support.waiting import wait_until
from splitbrain.harness.worlds import Exit, InjectionError, SetupError
from splitbrain.harness.worlds.kubernetes import helper, memory, pods
from splitbrain.harness.worlds.kubernetes.api import Api
from splitbrain.harness.worlds.kubernetes.logs import LogCopier
from splitbrain.harness.worlds.signals import LinuxSignal

RESTART_SECONDS = 360.0
"""How long a restart may take. The kubelet's back-off grows to five minutes."""
NO_SIGNALS = "kills and pauses need `shareProcessNamespace: true` in the pod; `terminate` works without it"

_POLL_SECONDS = 0.02
_EVENT_SECONDS = 1.0
"""How long an event may follow the status that it explains. The kubelet posts the two separately."""
_LOG_SECONDS = 5.0
_STATUS_SECONDS = 15.0
"""How long after a container's exit it may be judged."""
_PROBE_SECONDS = 45.0


@dataclass(frozen=True)
class RunContext:
    """What the replicas of a run share."""

    api: Api
    directory: Path
    helper_name: str
    helper_image: str
    on_attach: Callable[[Replica], Awaitable[None]]
    """Applies the present network faults to a new pod."""
    on_exit: Callable[[Exit], None]
    add_note: Callable[[str], None]


class Replica:
    """A place in a StatefulSet or Deployment, which one pod after the other fills."""

    def __init__(self, name: str, group: str, pod_name: str | None, run: RunContext) -> None:
        """`pod_name` is None if any pod of the group (`pods.get_group`) can fill the place."""
        self.name, self.group, self.pod_name = name, group, pod_name
        self.pod: Any = None
        """The last description of the present or the last pod."""
        self.is_vacant = True
        self.agent: helper.AgentConnection | None = None
        self.probe_port = 0
        self.failure: str | None = None
        """Why the harness has lost control of the replica."""
        self._run = run
        self._container: str | None = None
        """The id of the main container, while the node counts as running."""
        self._running_state: Any = {}
        """That container's `running` state. The kubelet may remove a container before it reports the exit."""
        self._ended: set[str] = set()
        """The containers whose end a status has shown."""
        self._endings: dict[str, Any] = {}
        """The `terminated` states of main containers that are yet to be judged."""
        self._other_endings: list[tuple[Any, str, Any]] = []
        """The description, the id and the state of other containers whose failure is yet to be judged."""
        self._early_failures: dict[str, int] = {}
        """How many times in a row each container has failed too early for its probes."""
        self._killed: set[str | None] = set()
        self._held: dict[str | None, float] = {}
        """When each container was last stopped, by a pause or while the node was down."""
        self._is_deleted = False
        """Whether the harness has deleted the present pod."""
        self._crashes = 0
        self._is_down = False
        """Whether the harness has taken the node down, and not yet started it."""
        self._is_paused = False
        self._may_be_stopped = False
        """Whether the agent was asked to stop processes, and has not confirmed that they continue."""
        self._rescue: asyncio.Task[None] | None = None
        self._is_gone = False
        self._clock_offset = 0.0
        """The event loop's time minus the wall clock of the pod's machine."""
        self._logs: dict[str, LogCopier] = {}
        """The copiers of the present pod, by container name."""
        self._changed = asyncio.Event()
        self._lock = asyncio.Lock()
        self._follower = asyncio.create_task(self._follow())

    @property
    def is_running(self) -> bool:
        return self._container is not None

    @property
    def addresses(self) -> list[str]:
        """The pod's addresses. Those of a deleted pod may soon belong to a stranger."""
        return [] if self.is_vacant or self._is_gone else pods.list_addresses(self.pod)

    def list_unready_predecessors(self, replicas: Iterable[Replica]) -> list[str]:
        """Return the replicas that keep a StatefulSet with `OrderedReady` from creating this pod."""
        if not self.is_vacant or self.pod_name is None:
            return []
        # The names differ only in their ordinal, so a shorter name has a lower one.
        return [
            other.name
            for other in replicas
            if other.group == self.group and other.pod_name is not None
            if (len(other.pod_name), other.pod_name) < (len(self.pod_name), self.pod_name)
            if other.is_vacant or not pods.is_ready(other.pod)
        ]

    def update(self, pod: Any, *, is_gone: bool = False) -> None:
        """Take a new description of the pod, or a new pod if the place is vacant."""
        statuses = pods.get_statuses(pod, "initContainer", "container")
        is_adopted = statuses.pop(pods.GATE, None) is None and self.pod is None
        if self.is_vacant:
            self._is_deleted = self._may_be_stopped = False
            self._close_logs()
        self.pod, self._is_gone, self.is_vacant = pod, is_gone, False
        self._mark_as_held()
        for name, status in statuses.items():
            if name not in self._logs:
                file = (
                    self._run.directory / (self.name if name == self._main else f"{self.name}.{name}") / "log"
                )
                self._logs[name] = LogCopier(
                    self._run.api, pod["metadata"]["name"], file, self._changed.set, is_adopted
                )
            self._logs[name].update(status, is_leaving=self._is_leaving)
            for container, ending in pods.get_endings(status).items():
                if not (container in self._ended or is_adopted or self._is_leaving):
                    self._add_ending(name, container, ending)
                self._ended.add(container)
        self._changed.set()

    async def close(self) -> None:
        self._close_logs()
        self._follower.cancel()
        await asyncio.wait([self._follower])
        await (self._rescue or self._continue_processes())
        await self._detach()

    # --- Requests

    async def request(self, message: Mapping[str, Any]) -> Any:
        """Send a request to the agent. Return {} if there is no pod. Raises InjectionError."""
        if self.failure is not None:
            raise InjectionError(self.failure)
        if (agent := self.agent) is None:
            return {}
        others = pods.get_statuses(self.pod, "ephemeralContainer").values()
        spared = [one["containerID"].rpartition("/")[2] for one in others if "running" in one["state"]]
        self._may_be_stopped |= message["op"] in ("pause", "kill")
        try:
            result = await agent.request({**message, "spared containers": spared})
        except InjectionError:
            if agent is self.agent and not pods.is_leaving(self.pod):
                raise
            return {}
        if message["op"] in ("pause", "kill", "resume"):
            self._may_be_stopped = message["op"] != "resume"
        return result

    async def send_request_for_result(self, message: Mapping[str, Any]) -> Any:
        return await self.request(message)

    async def is_paused(self) -> bool | None:
        paused = await self.request({"op": "is paused"})
        return paused if isinstance(paused, bool) else None

    async def pause(self) -> None:
        self._check_can_be_signalled()
        if not self.is_running:
            raise InjectionError(f"{self.name} runs no process that could be paused")
        self._is_paused = True
        self._mark_as_held()
        await self.request({"op": "pause"})

    async def resume(self) -> None:
        """End a pause. If the kubelet has ended the paused container, wait for the next one."""
        self._mark_as_held()
        was_paused, self._is_paused = self._is_paused, False
        if not self._is_down:
            await self.request({"op": "resume"})
            if was_paused:
                try:
                    await self.start()
                except SetupError as error:
                    raise InjectionError(str(error)) from error

    async def kill(self) -> None:
        self._check_can_be_signalled()
        async with self._lock:
            self._is_down, self._is_paused = True, False
            self._early_failures.clear()
            if (container := self._container) is None:
                await self.request({"op": "pause"})
                return
            statuses = pods.get_statuses(self.pod, "initContainer", "container")
            self._killed.update(map(pods.get_running_id, statuses.values()))
            await self.request({"op": "kill"})
            await self._report_exit(container)

    async def delete_pod(self, grace_seconds: int) -> None:
        """Delete the pod, and wait until its main container has exited."""
        self._is_down, self._is_paused = True, False
        if not self.is_running:
            await self._hold_if_down()
            return
        self._is_deleted |= not self._is_leaving
        # A grace of 0 would remove the object while its processes still run.
        body = {
            "gracePeriodSeconds": max(1, grace_seconds),
            "preconditions": {"uid": self.pod["metadata"]["uid"]},
        }
        try:
            await asyncio.to_thread(self._run.api.request, "DELETE", self._path, body)
            await self._await(lambda: not self.is_running, grace_seconds + RESTART_SECONDS, "has not ended")
            async with self._lock:
                pass  # the exit is reported once the log is complete
        except SetupError as error:
            raise InjectionError(str(error)) from error

    async def start(self) -> None:
        """Let the next container run, and wait for it and its startup probe. Raises SetupError."""
        self._mark_as_held()
        self._is_down, crashes = False, self._crashes
        self._changed.set()
        clock, probe_deadline = asyncio.get_running_loop().time, None
        doomed: set[str | None] = set()

        def is_up() -> bool:
            return self._is_alive and self._container not in doomed

        while True:
            await self._await(
                lambda: is_up() or self._crashes > crashes, RESTART_SECONDS, "was not restarted"
            )
            container, probe_deadline = self._container, probe_deadline or clock() + _PROBE_SECONDS
            with suppress(SetupError):  # another fault may keep its startup probe from passing
                await self._await(
                    lambda: self._status.get("started") or not is_up(), probe_deadline - clock(), ""
                )
            # A stopped process gets the kubelet's SIGTERM only now.
            if is_up() and container in self._held and await self._is_being_stopped():
                doomed.add(container)
            if is_up() or self._crashes > crashes:
                return

    async def await_restart_by_probe(self) -> None:
        """Wait for the next container, if failed probes have ended the last one or are ending it.

        The kubelet's back-off is an effect of the fault, and must not count against the system's recovery.
        """
        if self._is_down or self._is_paused or self.is_vacant or self._is_leaving or not self._has_probe:
            return
        with suppress(SetupError):  # the replica reports a loss, and the recovery a node that stays down
            container = self._container
            doomed = container if self._is_alive and await self._is_being_stopped() else None
            await self._await(
                lambda: (self._is_alive and self._container != doomed) or self._is_down or self._is_leaving,
                RESTART_SECONDS - _PROBE_SECONDS,
                "was not restarted",
            )

    async def _is_being_stopped(self) -> bool:
        state = self._status["state"]["running"]
        return self._has_probe and bool(pods.find_stop_time(await self._fetch_events(), self._main, state))

    def _mark_as_held(self) -> None:
        if self._is_down or self._is_paused:
            for status in pods.get_statuses(self.pod, "container").values():
                self._held[status.get("containerID")] = time.monotonic()

    def _check_can_be_signalled(self) -> None:
        if not pods.can_be_signalled(self.pod):
            raise InjectionError(f"{self.name}: {NO_SIGNALS}")

    async def _await(self, condition: Callable[[], bool], seconds: float, otherwise: str) -> None:
        await wait_until(lambda: condition() or self.failure is not None, seconds, _POLL_SECONDS)
        if not condition():
            raise SetupError(self.failure or f"{self.name} {otherwise} within {seconds:g} s")

    # --- Following the pod

    @property
    def _path(self) -> str:
        return f"pods/{self.pod['metadata']['name']}"

    @property
    def _is_leaving(self) -> bool:
        return self._is_gone or pods.is_leaving(self.pod)

    @property
    def _main(self) -> str:
        return str(pods.get_main_container(self.pod)["name"])

    @property
    def _status(self) -> Any:
        return pods.get_statuses(self.pod, "container").get(self._main, {"state": {}})

    @property
    def _is_alive(self) -> bool:
        """Whether the last status agrees that the node runs."""
        return self.is_running and not self._is_gone and pods.get_running_id(self._status) == self._container

    @property
    def _has_probe(self) -> bool:
        return bool(pods.list_restarting_probes(pods.get_main_container(self.pod)))

    async def _follow(self) -> None:
        while self.failure is None:
            await self._changed.wait()
            self._changed.clear()
            try:
                async with self._lock:
                    await self._notice_exits()
                    await (self._release_pod() if self._is_leaving else self._control_pod())
            except (SetupError, InjectionError) as error:
                if not self._is_leaving:
                    self.failure, self._container = str(error), None
                    self._run.on_exit(Exit(self.name, f"lost: {error}", expected=False, lost=True))
                    self._rescue = asyncio.create_task(self._continue_processes())

    async def _continue_processes(self) -> None:
        """Leave no process stopped, even if the helper was killed. Otherwise, note what remains."""
        if not self._may_be_stopped or self._is_leaving:
            return
        with suppress(InjectionError):
            await self.request({"op": "resume"})
            return
        run, place = self._run, f"{self._run.api.namespace}/{self.pod['metadata']['name']}"
        try:
            await helper.continue_processes(run.api, self.pod, f"{run.helper_name}-resume", run.helper_image)
            run.add_note(f"the helper of pod {place} was lost, so another one has resumed its processes")
        except SetupError as error:
            run.add_note(f"the processes of pod {place} may still be stopped; delete that pod: {error}")

    def _add_ending(self, name: str, container: str, ending: Any) -> None:
        inits = self.pod["spec"].get("initContainers", ())
        runs_once = any(one["name"] == name and "restartPolicy" not in one for one in inits)
        is_ours = container in self._killed and pods.was_signalled(ending, LinuxSignal.SIGKILL)
        if name == self._main:
            self._endings[container] = ending
        elif (
            container not in self._killed
            and ending["exitCode"]
            and (spec := pods.find_possible_server(self.pod, name))
        ):
            self._other_endings.append((spec, container, ending))
        elif not is_ours and (ending["exitCode"] or not runs_once):
            self._run.add_note(f"the container {name} of {self.name} has ended: {pods.describe_exit(ending)}")

    async def _notice_exits(self) -> None:
        while self._endings:
            await self._report_exit(next(iter(self._endings)))
        while self._other_endings:
            spec, container, ending = self._other_endings.pop(0)
            record = await self._judge_exit(spec, container, ending)
            self._run.on_exit(
                replace(record, status=f"{record.status}, see the log of its container {spec['name']}")
            )
        if self._container and not (self._is_alive or self._is_leaving):
            self._ended.add(self._container)
            await self._report_exit(self._container)

    async def _report_exit(self, container: str) -> None:
        """Report the exit of the node's container. Of any other main container, report only a crash."""
        if is_current := container == self._container:
            self._container = None
        is_killed, kill = container in self._killed, Exit(self.name, "killed by SIGKILL", expected=True)
        record = kill if is_killed else None
        try:
            await self._await_log(container)
            ending = self._endings.pop(container, {})
            # If a killed container's status is late, it is judged again when it comes.
            if not is_killed or (ending and not pods.was_signalled(ending, LinuxSignal.SIGKILL)):
                record = await self._judge_exit(pods.get_main_container(self.pod), container, ending)
                self._crashes += not (record.expected or is_killed)
        finally:  # a cancelled kill has happened all the same
            if record and (is_current or not record.expected):
                self._run.on_exit(record)

    async def _judge_exit(self, spec: Any, container: str, ending: Any) -> Exit:
        """Tell a crash from the kubelet's stop after failed probes. In doubt, the node counts as lost."""
        how, name, probes = pods.describe_exit(ending), spec["name"], pods.list_restarting_probes(spec)
        if ending.get("reason") == "OOMKilled" and memory.is_shared_with_helper(self.pod):
            doubt = (
                f"ended for lack of memory ({how}), perhaps because the helper counts towards its pod's limit"
            )
            return Exit(self.name, doubt, expected=False, lost=True)
        if not probes or ending.get("reason") in ("OOMKilled", "StartError"):
            return Exit(self.name, how, expected=False, returncode=pods.get_returncode(ending))
        # A probe's count of failures outlives a killed container, so it may explain one early failure.
        early = self._early_failures.get(name, 0) + 1 if pods.is_early_failure(ending, probes) else 0
        self._early_failures[name] = early
        events, state = await self._fetch_events(), ending or self._running_state
        is_likely = self._was_held_lately(container, probes) and pods.was_signalled(
            ending, LinuxSignal.SIGKILL, LinuxSignal.SIGTERM
        )
        if not (is_likely or pods.find_stop_time(events, name, state)):
            await asyncio.sleep(_EVENT_SECONDS)
            events = await self._fetch_events()
        if (stop_time := pods.find_stop_time(events, name, state)) or is_likely:
            self._run.add_note(f"the kubelet restarted {self.name}, because a probe failed")
            times = self._compute_failing_times(probes, stop_time) if stop_time else None
            return Exit(self.name, how, expected=True, was_unhealthy=True, unhealthy_between=times)
        if early > 1 or pods.is_certain_crash(ending, events):
            return Exit(self.name, how, expected=False, returncode=pods.get_returncode(ending))
        doubt = (
            f"ended by a crash or by a failed probe ({how}); the kubelet's events do not show which, "
            "so read its log, or run without its liveness and startup probes"
        )
        return Exit(self.name, doubt, expected=False, lost=True)

    def _compute_failing_times(self, probes: Any, stop_time: str) -> tuple[float, float]:
        """Return the event loop's times between which a container's probes have certainly failed."""
        decided = datetime.fromisoformat(stop_time).timestamp() + self._clock_offset
        first = decided + 1 - min(map(pods.compute_failing_seconds, probes))  # the time is in whole seconds
        return min(first, decided), decided

    def _was_held_lately(self, container: str, probes: Any) -> bool:
        """Return whether a fault has stopped the container recently enough to explain its signal."""
        seconds = self.pod["spec"].get("terminationGracePeriodSeconds", 0) + _STATUS_SECONDS
        seconds += max(one.get("timeoutSeconds", 1) + one.get("periodSeconds", 10) for one in probes)
        return bool(self._held.get(container, -math.inf) + seconds > time.monotonic())

    async def _fetch_events(self) -> Any:
        fields = f"involvedObject.uid={self.pod['metadata']['uid']}"
        events = await asyncio.to_thread(self._run.api.request, "GET", "events", fieldSelector=fields)
        return events["items"]

    async def _await_log(self, container: str) -> None:
        log = self._logs[self._main]
        with suppress(SetupError):
            await self._await(lambda: container in log.complete, _LOG_SECONDS, "")

    async def _release_pod(self) -> None:
        if self.is_vacant:
            return
        if not self._is_deleted:
            self._container, how = None, "lost: its pod was evicted, or deleted by another program"
            self._run.on_exit(Exit(self.name, how, expected=False, lost=True))
        elif (container := self._container) and not self._is_alive:
            self._container, ending = None, pods.get_endings(self._status).get(container, {})
            await self._await_log(container)
            has_crashed = pods.was_signalled(ending, *pods.FATAL_SIGNALS)
            self._run.on_exit(Exit(self.name, pods.describe_exit(ending), expected=not has_crashed))
        # The kubelet reports the exit only after the helper's, but the log ends at once.
        if self._container is None or self._container in self._logs[self._main].complete:
            await self._detach()
        self.is_vacant = not self.is_running

    async def _control_pod(self) -> None:
        if self.agent is None and self.addresses:
            await self._attach()
        if self.agent is None:
            return
        if self.agent.ended.done():
            await self.request({"op": "count"})  # its error has the reason
        if self._is_down or self.is_running:
            return
        if pods.GATE in pods.get_statuses(self.pod, "initContainer"):
            await self.request({"op": "open gate"})
        await self.request({"op": "pause" if self._is_paused else "resume"})
        container = pods.get_running_id(self._status)
        if container and not (self._endings or container in self._killed or container in self._ended):
            self._container, self._running_state = container, self._status["state"]["running"]
            self._changed.set()

    async def _attach(self) -> None:
        run = self._run
        agent = await helper.start_agent(
            run.api, self._get_latest_description, run.helper_name, run.helper_image, self._changed.set
        )
        try:
            self.probe_port = await agent.request({"op": "probe port"}, helper.START_SECONDS)
            before = asyncio.get_running_loop().time()
            self._clock_offset = before - await agent.request({"op": "time"})
        finally:
            self.agent = agent
        await run.on_attach(self)
        await self._hold_if_down()

    async def _hold_if_down(self) -> None:
        if self._is_down and pods.can_be_signalled(self.pod):
            await self.request({"op": "pause"})

    def _get_latest_description(self) -> Any:
        if self._is_gone:
            raise SetupError(f"the pod of {self.name} is gone")
        return self.pod

    async def _detach(self) -> None:
        agent, self.agent = self.agent, None
        if agent is not None:
            if agent.reconnections:
                self._run.add_note(
                    f"the connection to {self.name} broke and was restored, which delayed its clients"
                )
            await agent.close()

    def _close_logs(self) -> None:
        while self._logs:
            self._logs.popitem()[1].close()
