"""Formats a fault script as readable text, or as a pytest test.

The test fails if the failure returns, even if the promise permits it, whereas `splitbrain replay` then exits
with 0.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

import msgspec

from splitbrain.harness import portable
from splitbrain.harness.campaigns.shrinking.steps import get_script
from splitbrain.harness.faults.kinds import KINDS, FaultRecord, decode_record, get_fault_kind
from splitbrain.harness.faults.operations import is_fault_start, parse_fault_name
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.scenarios.fault_script import (
    ELECTION,
    LOG,
    ScriptStep,
    find_kinds_with_several_faults,
)
from splitbrain.harness.scenarios.formatting import (
    format_fault_value,
    format_field_value,
    format_location,
    format_standard_imports,
    to_python_identifier,
)
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.store import redaction
from splitbrain.harness.support.terminal import make_printable


def format_script(scenario: Scenario) -> str:
    """Format the scenario's script with one line for each step, and its measured rate of failure."""
    script = get_script(scenario)
    load = f"{scenario.concurrency} clients, {scenario.rate:g} operations a second"
    lines = [
        f"{scenario.system}: {scenario.workload}, reads {scenario.reads}: {scenario.describe_size()}, {load}"
    ]
    if scenario.speed != 1:
        lines.append(f"at --speed={scenario.speed}")
    if scenario.bug:
        lines.append(f"with the bug {scenario.bug}")
    if scenario.extra:
        settings = (f"--setting={name}={value}" for name, value in scenario.extra.items())
        lines.append(" ".join(map(redaction.redact_argument, settings)))
    ambiguous = find_kinds_with_several_faults(script.all_steps)

    def describe(step: ScriptStep) -> str:
        key = f" [{step.key}]" if step.fault.kind in ambiguous and step.key is not None else ""
        return _format_step(step, is_one_of_several=bool(key)) + key + ", meanwhile" * step.overlaps

    lines += [f"throughout: {describe(step)}" for step in script.background]
    verb = "repeat" if script.steps else "run" if script.background else "run without faults"
    lines.append(f"{verb} for {scenario.time_limit:g} s:")
    lines += [f"  after {step.after:>5g} s  {describe(step)}" for step in script.steps]
    lines.append(
        f"  -> {format_title(script.symptom)}"
        + f", in {script.failures} of {script.runs} runs" * bool(script.runs)
    )
    return "\n".join(map(make_printable, lines))


def _format_step(step: ScriptStep, *, is_one_of_several: bool) -> str:
    name = parse_fault_name(step.f)
    if not is_fault_start(step.f):
        kind = get_fault_kind(name)
        if kind.stop_text:
            return kind.stop_text
        if is_one_of_several:
            return f"end the {name} fault"
        return (
            "restart the dead nodes" if kind.kills else "resume" if kind.pauses else f"end the {name} fault"
        )
    record = decode_record(name, step.value)
    text = (name in KINDS and record.describe_step()) or f"{name} {_format_target(record)}"
    if step.leader in step.victims:
        text = re.sub(rf"\b{step.leader}\b", f"{step.leader} (the leader)", text, count=1)
    elif step.leader is not None:
        text += f", while {step.leader} leads"
    if not step.moment:
        return text
    line = step.moment.removeprefix(LOG)
    event = (
        "cause an election"
        if step.moment == ELECTION
        else f'wait until {step.logger or "a node"} logs "{line}"'
    )
    longest = f" to {step.delay + step.jitter:g}" if step.jitter else ""
    return f"{event}; {f'{step.delay:g}{longest} s later, ' if step.delay or longest else ''}{text}"


def _format_target(record: FaultRecord) -> str:
    flags = [name for name, item in record.raw.items() if item is True and name != "background"]
    others = {name: item for name, item in record.raw.items() if not isinstance(item, bool)}
    return "; ".join([format_fault_value(others), *flags])


def format_script_as_pytest_test(scenario: Scenario, file: Path | None = None) -> str:
    """Return the source of a pytest test, for `file`, that fails if the script's failure returns."""
    scenario = portable.make_portable(scenario, file.parent if file else Path.cwd())
    imports, location = format_location(scenario)
    script, defaults = get_script(scenario), Scenario(workload="", time_limit=0.0)
    fields = "".join(
        f"        {name}={format_field_value(scenario, name, value)},\n"
        for name, value in msgspec.structs.asdict(scenario).items()
        if name not in ("version", "failure", "key", "script") and value != getattr(defaults, name)
    )
    background = _format_steps_argument("background", script.background) if script.background else ""
    steps = _format_steps_argument("steps", script.steps)
    return (
        f"{format_standard_imports(fields)}from pathlib import Path\n\n"
        "from splitbrain.harness.campaigns.shrinking.script_runs import repeat_script\n"
        "from splitbrain.harness.scenarios.fault_script import FaultScript, ScriptStep\n"
        f"{imports}from splitbrain.harness.scenarios.scenario import Scenario\n\n\n"
        f"def test_{to_python_identifier(f'{scenario.workload} {script.symptom}')}(tmp_path: Path) -> None:\n"
        f"    scenario = Scenario(\n{fields}"
        f"        script=FaultScript(\n            symptom={script.symptom!r},\n"
        f"{background}{steps}        ),\n    )\n"
        f"{location}    for run in repeat_script(scenario, tmp_path):\n"
        "        assert run.failure is None, run.directory\n"
    )


def _format_steps_argument(keyword: str, steps: Sequence[ScriptStep]) -> str:
    lines = "".join(
        f"                ScriptStep({', '.join(f'{name}={item!r}' for name, item in step.items())}),\n"
        for step in (one.get_non_default_fields() for one in steps)
    )
    return f"            {keyword}=[\n{lines}            ],\n"
