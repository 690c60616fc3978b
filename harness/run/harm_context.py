"""Tells the search for harms what it needs to know of a run."""

from __future__ import annotations

from splitbrain.harness.generator import Operation
from splitbrain.harness.history import Op
from splitbrain.harness.reading.harms.findings import HarmContext
from splitbrain.harness.run_view import RunView


def build_harm_context(run: RunView) -> HarmContext:
    def is_meant_to_block(event: Op) -> bool:
        return run.workload.get_blocking_seconds(Operation(event.f, event.value, key=event.key)) > 0

    return HarmContext(
        speed=run.options.speed,
        safety_only=run.judging.safety_only,
        third_party=run.declared.third_party_nodes,
        is_meant_to_block=is_meant_to_block,
    )
