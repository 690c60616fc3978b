"""Logs in again when the system rejects the login that the set-up has saved.

Rules
-----
1. Only the actions that the file marks with `login` are repeated. Another one may create a user or a room.
2. Each node has its own session, because replicas may keep sessions in memory. A node first tries the latest
   session of the others, because a new login may end all earlier ones.
3. The clients of a node share one attempt to log in, which outlasts the timeouts of their operations.
4. An attempt that fails leaves the old session in use, because the rejection may have had another reason.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass

from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described.actions import Action
from splitbrain.harness.worlds import ClientError, InjectionError, SetupError

Session = Mapping[str, object]
"""The values that one login has saved. Sessions are compared by identity, because a login may save none."""

LogIn = Callable[[Sequence[Action], Sequence[str], dict[str, object]], Awaitable[None]]
"""Performs the actions on the first of the nodes that does not redirect them, and adds what they save."""

_PAUSE_SECONDS = 0.5
"""The least time between two logins on one node."""
_ATTEMPT_SECONDS = 5.0
"""How long a login may take at first. A fault may have swallowed its request."""
_ATTEMPT_SECONDS_MAX = 20.0


@dataclass
class _NodeLogin:
    session: Session
    attempt: asyncio.Task[None] | None = None
    timeout: float = _ATTEMPT_SECONDS
    next_attempt_at: float = -math.inf
    failure: str = ""


class Logins:
    """The sessions of one run, from the end of its `setup`."""

    def __init__(
        self, actions: Sequence[Action], nodes: Sequence[str], saved: dict[str, object], log_in: LogIn
    ) -> None:
        """`nodes` get the requests. `saved` has the run's values, and gets those of each new login."""
        self.names = frozenset(name for action in actions for name in action.save)
        self._actions = actions
        self._nodes = nodes
        self._saved = saved
        self._log_in = log_in
        self._latest: Session | None = None
        self._by_node: dict[str, _NodeLogin] = {}

    def choose_node(self, *hosts: str) -> str:
        """Return the first of the hosts that gets requests, or else the first node that does."""
        return next((host for host in hosts if host in self._nodes), self._nodes[0])

    async def await_session(self, node: str) -> Session:
        """Return the node's session, after the login that may be under way."""
        if self._latest is None:
            self._latest = {name: self._saved[name] for name in self.names & self._saved.keys()}
        state = self._by_node.setdefault(node, _NodeLogin(self._latest))
        if state.attempt is not None:
            await asyncio.shield(state.attempt)
        return state.session

    def report_rejection(self, node: str, session: Session) -> None:
        """Begin to replace a session that the node has rejected, unless another client has done so."""
        state = self._by_node[node]
        if session is not state.session or state.attempt is not None:
            return
        if self._latest is not None and session is not self._latest:
            state.session = self._latest
        elif asyncio.get_running_loop().time() >= state.next_attempt_at:
            state.attempt = asyncio.create_task(self._renew(node, state))

    def get_failure(self, node: str) -> str:
        """Return why the last login on the node failed, or "" if it did not."""
        return self._by_node[node].failure if node in self._by_node else ""

    async def _renew(self, node: str, state: _NodeLogin) -> None:
        values = self._list_values_before_login()
        try:
            async with asyncio.timeout(state.timeout):
                await self._log_in(self._actions, [*dict.fromkeys((node, *self._nodes))], values)
        except TimeoutError:
            state.failure = f"it did not end within {state.timeout:g} s"
            state.timeout = min(2 * state.timeout, _ATTEMPT_SECONDS_MAX)
        except (Refused, Indeterminate, OSError, SetupError, InjectionError, ClientError) as error:
            state.failure = str(error)
        else:
            state.failure = ""
            state.session = self._latest = {name: values[name] for name in self.names}
            self._saved.update(state.session)
        finally:
            state.attempt = None
            state.next_attempt_at = asyncio.get_running_loop().time() + _PAUSE_SECONDS

    def _list_values_before_login(self) -> dict[str, object]:
        """Return the run's values without the old session, except what a login sends before it replaces it.

        That is a refresh token, for example.
        """
        obsolete: set[str] = set()
        for action in reversed(self._actions):
            obsolete = (obsolete | action.save.keys()) - action.required
        return {name: value for name, value in self._saved.items() if name not in obsolete}
