"""Starts Maelstrom's nodes behind their relays, and declares what each workload expects of them."""

from __future__ import annotations

import inspect
import json
import os
import re
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from splitbrain.harness.systems import Options, Promise, System, await_nodes
from splitbrain.harness.systems.maelstrom import relay
from splitbrain.harness.systems.maelstrom.client import MaelstromClient
from splitbrain.harness.systems.maelstrom.hub import RelayHub
from splitbrain.harness.systems.maelstrom.services import DefiniteErrorCode
from splitbrain.harness.systems.maelstrom.settings import Settings
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.harness.worlds.cluster import ClusterWithWorkingDirectories

SOURCE = "https://github.com/jepsen-io/maelstrom/blob/main/doc/workloads.md"
INIT_SECONDS = 15.0
ELECTION_SECONDS = 5.0
"""How long the start of a run waits for a node that answers with a temporary error."""


class Maelstrom(System):
    """The adapter for a program that speaks Maelstrom's protocol. Each node runs one copy of the program.

    The adapter implements `ProtocolTraceSource` and `MayRejectReadinessProbes`.
    """

    name = "maelstrom"
    settings = Settings.__struct_fields__
    works_without_messages = True  # its nodes may talk only to Maelstrom's services

    def __init__(self) -> None:
        self._hub: RelayHub | None = None

    def promises(self, options: Options) -> Mapping[str, Promise]:
        try:
            settings = Settings.parse(options.extra)
        except ValueError:  # `find_setup_problem` reports the error
            settings = Settings()
        lag = settings.convergence
        at_last = f"{lag:g} s after the last write and fault"
        transactions = Promise(f"Transactions are {settings.model}", model=settings.model)
        promises = {
            "echo": Promise("Every reply has the text of its request"),
            "ids": Promise("Every id is unique"),
            "set": Promise(f"Every node has every element {at_last}", "", "consistent-prefix", lag),
            "counter": Promise(f"Every node has the sum {at_last}", staleness=lag),
            "kafka": Promise(f"Polls skip no message, and find all messages {at_last}", staleness=lag),
            "register": Promise("Reads, writes and compare-and-sets are linearizable"),
            "append": transactions,
            "wr": transactions,
        }
        total = settings.availability == "total"
        return {name: replace(one, source=SOURCE, totally_available=total) for name, one in promises.items()}

    def find_setup_problem(self, options: Options) -> str | None:
        """Return why the `--agent` program cannot be run with these options, or None if it can."""
        if not options.agent:
            return "name the program to test: --agent=./node.py"
        try:
            Settings.parse(options.extra)
        except ValueError as error:
            return str(error)
        program = options.agent[0]
        if shutil.which(program) is not None:
            return None
        if not os.path.isfile(program):
            return f"--agent: there is no program {program!r}"
        if not os.access(program, os.X_OK):
            return f"--agent: {program} is not executable: chmod +x {program}"
        return f"--agent: {program} is not on the PATH: say ./{program}"

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        if isinstance(cluster, ClusterWithWorkingDirectories):
            cluster.start_processes_on_disks()
        await cluster.write(node, "relay.py", inspect.getsource(relay).encode())

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        hub, home = self._get_or_create_hub(cluster, options), cluster.get_home_directory(node)
        addresses = {name: cluster.address(one) for one, name in hub.names.items()}
        settings = json.dumps({"node": hub.names[node], "addresses": addresses})
        command = [
            *cluster.get_python_command(node),
            "-S",
            f"{home}/relay.py",
            settings,
            *_make_paths_absolute(options.agent or []),
        ]
        await cluster.start(node, command, {"DATA_DIR": f"{home}/data"})
        hub.connect_to_new_process(node)

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        async def explain_not_ready(node: str) -> str:
            self._get_or_create_hub(cluster, options).require_node_ready(node)
            return ""

        try:
            await await_nodes(cluster, min(timeout, INIT_SECONDS + len(cluster.nodes)), explain_not_ready)
        except SetupError as error:
            raise SetupError(
                self._get_or_create_hub(cluster, options).explain_start_failure(str(error))
            ) from error

    def is_serving_despite(self, error: str, *, starting_for: float = 0.0) -> bool:
        """Return whether a node counts as serving although it returned `error` to the harness's readiness
        probe.

        The probe reads a key that was never written. Programs written for Maelstrom do not expect such a
        probe, so even a correct program may answer it with an error.
        """
        found = re.match(r"error (\w+):", error)
        if found is None:
            return False
        lasting = {str(code.value) for code in DefiniteErrorCode} - {
            str(DefiniteErrorCode.TEMPORARILY_UNAVAILABLE.value)
        }
        return found[1] in lasting or starting_for > ELECTION_SECONDS

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        return MaelstromClient(self._get_or_create_hub(cluster, options), node)

    def get_max_recovery_seconds(self, options: Options) -> float:
        return 10.0

    def list_protocol_events(self) -> Sequence[Mapping[str, Any]]:
        return () if self._hub is None else self._hub.journal.list_message_records()

    def _get_or_create_hub(self, cluster: Cluster, options: Options) -> RelayHub:
        if self._hub is None or self._hub.cluster is not cluster:
            self._hub = RelayHub(cluster, Settings.parse(options.extra))
        return self._hub


def _make_paths_absolute(command: Sequence[str]) -> list[str]:
    """Make the file names in a command such as `ruby node.rb` absolute, since a node runs in another
    directory."""
    return [os.path.abspath(word) if os.path.isfile(word) else word for word in command]
