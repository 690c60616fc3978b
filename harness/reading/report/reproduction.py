"""Tells the reader of an issue how to drive the client program, and how to cause the faults by hand."""

from __future__ import annotations

import json

from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.reading.report.run_files import StoredRun
from splitbrain.harness.reading.report.story import Story
from splitbrain.harness.store.setup_record import SetupRecord

_EXAMPLES: dict[str, dict[str, object]] = {
    "write": {"key": "k", "value": 1},
    "read": {"key": "k"},
    "add": {"key": "k", "amount": 1},
    "read_counter_value": {"key": "k"},
}
"""Arguments for the simplest functions of a client program."""


def describe_client(run: StoredRun, setup: SetupRecord) -> tuple[str, list[str]]:
    """Return a paragraph on the client program, and examples of its input if the workload has simple ones."""
    explanation = (
        f"The client program is `{setup.client}`. It reads one JSON request per line, with a unique `id`, "
        "the `node` and its `address`, the function `f`, and the arguments. It responds with the `type` "
        "`ok`, `fail` (no effect) or `info` (unknown effect)."
    )
    if run.test is None or not run.nodes or (node := run.nodes[0]) not in setup.nodes:
        return explanation, []
    target = {"node": node, "address": setup.nodes[node].address}
    needed = {*run.test.client_functions}
    if not needed <= _EXAMPLES.keys():
        return explanation, []
    requests = [{**target, "f": f, **arguments} for f, arguments in _EXAMPLES.items() if f in needed]
    return explanation, [json.dumps({"id": number, **request}) for number, request in enumerate(requests, 1)]


def list_injection_hints(story: Story) -> list[str]:
    """Return a sentence for each of the story's kinds of fault that no single command causes."""
    spans, hints = [step.span for step in story.steps if step.span is not None], []
    if any(span.is_at_request for span in spans):
        hints.append("To hit one request, put a TCP proxy on that connection, and act when its text passes.")
    if any(span.kind in KINDS and KINDS[span.kind].loses_unsynced for span in spans):
        hints.append(
            "To imitate a crash's effect on the disk, kill the process, and put its files into the "
            "described state before it restarts."
        )
    return hints
