"""Harm that lasts until it is undone: of disks, and of what processes need."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment, Nemesis
from splitbrain.harness.worlds import NO_LIMITS, Exit
from splitbrain.nemesis.disk import DiskNemesis
from splitbrain.nemesis.resources import KINDS, ResourceLimitNemesis
from tests.support.nemeses import Watched, on_cluster


@pytest.mark.parametrize(
    ("nemesis", "kind", "does", "value", "whole"),
    [
        (
            ResourceLimitNemesis("memory", KINDS["memory"][0]),
            "memory",
            "apply_resource_limits",
            {},
            NO_LIMITS,
        ),
        (DiskNemesis(), "disk", "set_disk_condition", {"condition": "full"}, "ordinary"),
    ],
    ids=["memory", "disk"],
)
def test_all_who_were_harmed_are_whole_in_the_end_and_who_ended_of_it_runs_again(
    nemesis: Nemesis, kind: str, does: str, value: Any, whole: Any, tmp_path: Path
) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        state: dict[str, Any] = {}

        async def harm(node: str, condition: Any) -> None:
            state[node] = condition

        setattr(cluster, does, harm)
        for node in ("n1", "n2"):
            await nemesis.invoke(environment, Operation(f"start-{kind}", {"nodes": [node], **value}))
        assert state.keys() == {"n1", "n2"} and whole not in state.values()
        await cluster.kill("n1")
        cluster.exits.append(Exit("n1", "exit status 1", expected=False))  # by itself
        assert (await nemesis.invoke(environment, Operation(f"stop-{kind}")))["nodes"] == ["n1"]
        assert cluster.is_process_running("n1")
        assert state == {"n1": whole, "n2": whole}

    on_cluster(tmp_path, work)
