"""The base class of the parts of a system file's adapter."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from splitbrain.harness.systems import Options, System
from splitbrain.harness.systems.described.actions import Action
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.logins import Logins
from splitbrain.harness.systems.described.performer import ActionContext, Performer, log_in
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.worlds import Cluster


class DescribedPart(System):
    """The methods of `DescribedSystem` that serve one part of the file."""

    def __init__(self, description: Description) -> None:
        self.description = description
        self._run: tuple[Cluster, Options, ActionContext] | None = None

    def _list_values(self, cluster: Cluster, options: Options, node: str) -> Mapping[str, object]:
        """Return the values of the placeholders of a node, or of a service that gets no faults."""
        raise NotImplementedError

    def get_context(self, cluster: Cluster, options: Options) -> ActionContext:
        """Return the state of the run on this cluster, such as the values that its actions have saved."""
        if self._run is None or self._run[0] is not cluster:
            list_values = partial(self._list_values, cluster, options)
            context = ActionContext(list_values, options.client, {**self.description.variables})
            context.tls = self.description.options.get("tls", context.tls)
            if login := [action for action in self.description.setup if action.is_login]:
                perform = partial(log_in, cluster, context, self.description.via)
                context.logins = Logins(login, options.client_nodes, context.saved, perform)
            self._run = cluster, options, context
        return self._run[2]

    def get_options(self, cluster: Cluster) -> Options:
        """Return the options of the run on this cluster, or the defaults before its first action."""
        is_known = self._run is not None and self._run[0] is cluster
        return self._run[1] if self._run and is_known else Options(cluster.nodes, len(cluster.nodes))

    def open_performer(self, cluster: Cluster, options: Options) -> Performer:
        """Return a performer of this run's actions. The caller closes it."""
        return Performer(cluster, self.get_context(cluster, options))

    async def perform_actions(
        self,
        cluster: Cluster,
        options: Options,
        actions: Sequence[Action],
        node: str,
        values: Mapping[str, object] | None = None,
        timeout: float | None = None,
    ) -> Any:
        """Perform actions with new connections, as `Performer.perform` does."""
        async with use_client(self.open_performer(cluster, options)) as performer:
            return await performer.perform(actions, node, values, timeout)
