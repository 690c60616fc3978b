"""One replica of a service during a run: its preparation, its starts, and what follows each start."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress

from splitbrain.harness import limits
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described.actions import Action, Call, Command, Request
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.performer import ActionContext, Performer
from splitbrain.harness.systems.described.preset import explain_own_prepare
from splitbrain.harness.systems.described.responses import MISSING, Reply
from splitbrain.harness.systems.described.service import Service
from splitbrain.harness.systems.described.templates import (
    fill_placeholders,
    fill_words,
    format_value,
    list_placeholders,
)
from splitbrain.harness.systems.slow_nodes import time_out_when_idle
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.systems.support.streams import open_stream
from splitbrain.harness.systems.waiting import note_waiting
from splitbrain.harness.worlds import Cluster, Exit, InjectionError, SetupError

START_SECONDS = 60.0
"""How long each action of `prepare` may take, and then a service's start."""
_POLL_SECONDS = 0.05
_RETRY_SECONDS = 0.25
_ATTEMPT_SECONDS = 5.0
"""How long the first attempt of `after_start` may take. A fault may have swallowed its request."""


class Replica:
    """A host of a service or a job, and what the run has done on it."""

    def __init__(
        self,
        cluster: Cluster,
        context: ActionContext,
        description: Description,
        service: Service,
        host: str,
        options: Options,
        list_values: Callable[[Options, str], Mapping[str, object]],
        *,
        is_first: bool,
        shared_port: int | None,
    ) -> None:
        """`shared_port` is the file's port, if the replica gets the requests."""
        self.host = host
        self.service = service
        self.options = options
        """Those of its last start. An upgrade changes them."""
        self.has_rejoined = False
        self.unfinished = ""
        """Why `after_start` has not succeeded since the last start, or "" if it has."""
        self._cluster = cluster
        self._context = context
        self._description = description
        self._list_values = list_values
        self._port = service.port or shared_port
        self._command = (is_first and service.first_command) or service.command
        self._arguments: Sequence[str] = ()
        self._saved: dict[str, object] = dict.fromkeys(description.join_names, "")
        """Its own values, which take precedence over those that other replicas have saved."""
        self._is_prepared = False
        self._starting = asyncio.Lock()
        self._follow_up: asyncio.Task[None] | None = None
        self._mistake: SetupError | None = None

    @property
    def has_port(self) -> bool:
        return self._port is not None

    # --- Starts

    async def start(self) -> None:
        """Prepare the replica if it is new, and start it unless it runs. Raises SetupError."""
        async with self._starting:
            if self._cluster.is_process_running(self.host):
                return
            await self.prepare()
            values = {**self._list_values(self.options, self.host), **self._context.saved, **self._saved}
            try:
                words = self.options.agent or self._command
                argv = fill_words((word for word in words if self._fill(word, values) is not None), values)
            except KeyError as error:
                raise SetupError(f"--agent: there is no placeholder {{{error.args[0]}}}") from error
            filled = {name: self._fill(text, values) for name, text in self.service.env.items()}
            env = {name: text for name, text in filled.items() if text is not None}
            user = [self.service.user] if self.service.user else []
            # The switch to a user sets these variables, so the file's own must come after it.
            own = [f"{name}={env[name]}" for name in ("HOME", "USER", "LOGNAME") if user and name in env]
            argv = [*(["env", *own] if own else []), *argv, *self._arguments]
            await self._cluster.start(self.host, argv, env, *user)

    async def prepare(self) -> None:
        """Perform `prepare`, unless that is done. Raises SetupError."""
        if self._is_prepared:
            return
        timeout, remedy = limits.adjust_if_setting_up(START_SECONDS)
        async with use_client(Performer(self._cluster, self._context)) as performer:
            for action in self.service.prepare:
                # Nothing listens on a job's host.
                is_client = self.service.is_job and not isinstance(action, Command)
                node = self.options.client_nodes[0] if is_client else self.host
                note_waiting(action.place)
                try:
                    async with time_out_when_idle(self._cluster, timeout):
                        await self._perform(performer, [action], node)
                except (Refused, Indeterminate, OSError) as error:
                    why = _describe(error, action, f"it did not end within {timeout:g} s{remedy}")
                    why += explain_own_prepare(self.service, self._description.content)
                    raise SetupError(why if self.service.name else f"{self.host}: {why}") from error
        self._is_prepared = True

    def get_saved_values(self) -> Mapping[str, object]:
        return self._saved

    def resume(self, saved: Mapping[str, object]) -> None:
        """Take over the files of a replica that an earlier run has prepared, and its saved values."""
        self._is_prepared, self._saved = True, {**saved}

    def reset(self, saved: Mapping[str, object], arguments: Sequence[str]) -> None:
        """Make it a new member of an existing cluster, with these values and further arguments."""
        self.has_rejoined, self._is_prepared = True, False
        self._command, self._arguments = self.service.command, arguments
        self._saved = {**dict.fromkeys(self._description.join_names, ""), **saved}

    def _fill(self, text: str, values: Mapping[str, object]) -> str | None:
        """Fill an argument or a variable. Return None if it is empty because the node has not joined."""
        filled = fill_placeholders(text, values)
        is_for_joins = any(one[2] in self._description.join_names for one in list_placeholders(text))
        return None if is_for_joins and not filled else filled

    async def _perform(self, performer: Performer, actions: Sequence[Action], node: str) -> Reply:
        """Perform actions that must all be `ok`, and keep what they save."""

        def send(action: Action, values: dict[str, object]) -> Awaitable[Reply]:
            return performer.send(action, node, values, None if node == self.host else self._description.via)

        reply = await performer.run_in_turn(actions, self._saved, send)
        if reply.meaning != "ok":
            raise reply.refuse()
        if isinstance(reply.action, Request):
            self._context.doubts.check_success(reply)
        return reply

    # --- Readiness

    async def explain_not_ready(self, *, needs_shared_port: bool = True) -> str:
        """Return why the replica is not ready, or "" if it is. Raises as `await_nodes` expects."""
        if self._mistake is not None:
            raise self._mistake
        if self.service.port or needs_shared_port:
            await self._connect()
        if self.unfinished and not self._is_waiting_for_setup():
            return self.unfinished
        if not self.service.ready:
            return ""
        async with use_client(Performer(self._cluster, self._context)) as performer:
            reply = await self._perform(performer, self.service.ready, self.host)
        last = reply.action
        if last.value is None and last.equals is None and not isinstance(last, Call):
            return ""
        value = reply.extract_value()
        if (value is not False and value is not MISSING) if last.equals is None else reply.is_expected(value):
            return ""
        found = "missing" if value is MISSING else last.credentials.hide(format_value(value), 200)
        return f"{last.place}: the value is {found}"

    async def try_await_ready(self, seconds: float) -> bool:
        """Return whether the replica becomes ready within `seconds`, without an exit. Raises SetupError."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while self._cluster.is_process_running(self.host):
                    try:
                        if not (why := await self.explain_not_ready()):
                            return True
                    except (Refused, Indeterminate, OSError) as error:
                        why = str(error) or "it does not answer"
                    note_waiting(f"{self.host} is not ready: {why}")
                    await asyncio.sleep(_POLL_SECONDS)
        return False

    async def _connect(self) -> None:
        if not self._port:
            return
        try:
            (await open_stream(self._cluster, self.host, self._port))[1].close()
        except Refused as error:
            if not isinstance(error.__cause__, ConnectionRefusedError):
                raise
            advice = "check `port`, and that the program listens on {address} or 0.0.0.0, not on localhost"
            raise Refused(f"{error} yet; if it has finished starting, {advice}", code=error.code) from error

    # --- After each start

    def follow_starts(self) -> None:
        """Perform `after_start` for the current or next process, and then for each later one.

        That happens in the background, because it may not succeed until another fault has healed.
        """
        if self.service.after_start:
            self._cluster.on_exit(self._on_exit)
            self._follow_next_start()

    def _on_exit(self, record: Exit) -> None:
        if record.node == self.host:
            self._follow_next_start()

    def _follow_next_start(self) -> None:
        if self._follow_up is not None:
            self._follow_up.cancel()
        self.unfinished = f"{self.service.after_start[0].place}: it has not run yet"
        self._follow_up = asyncio.create_task(self._perform_after_start())

    async def _perform_after_start(self) -> None:
        task, seconds = asyncio.current_task(), _ATTEMPT_SECONDS
        # A world may turn the cancellation of a command into an error of its own.
        while self._follow_up is task:
            if not self._cluster.is_process_running(self.host) or self._lacks_saved_value():
                await asyncio.sleep(_POLL_SECONDS)
                continue
            try:
                async with asyncio.timeout(seconds) as limit:
                    await self._connect()
                    async with use_client(Performer(self._cluster, self._context)) as performer:
                        await self._perform(performer, self.service.after_start, self.host)
            except (Refused, Indeterminate, OSError, SetupError, InjectionError) as error:
                if isinstance(error, SetupError) and self._cluster.is_process_running(self.host):
                    self._mistake = error
                self.unfinished = _describe(
                    error, self.service.after_start[0], f"no end within {seconds:g} s"
                )
                seconds *= 2 if limit.expired() else 1
                await asyncio.sleep(_RETRY_SECONDS)
            else:
                if self._follow_up is task:
                    self.unfinished = ""
                return

    def _lacks_saved_value(self) -> bool:
        """Return whether `after_start` cannot be sent yet. The rest of `setup` may depend on its effect."""
        unsaved = {name for one in self._description.setup for name in one.save} - self._context.saved.keys()
        return any(one.required & unsaved for one in self.service.after_start)

    def _is_waiting_for_setup(self) -> bool:
        """Return whether `after_start` uses a value of the top-level `setup`, which has not ended yet."""
        names = (name for action in self._description.setup for name in action.save)
        return any(
            one.has_placeholder(name) and not self._context.is_set_up
            for name in names
            for one in self.service.after_start
        )


def _describe(error: Exception, action: Action, timeout: str) -> str:
    """Return the error's message with the action's place in the file."""
    text, file = str(error) or timeout, action.place.partition(": ")[0]
    return text if text.startswith(file) else f"{action.place}: {text}"
