"""Formats a scenario as a readable timeline, or as a pytest test."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from splitbrain.harness.portable import make_portable
from splitbrain.harness.records.spec import generate_node_names
from splitbrain.harness.scenarios.fault_script import find_kinds_with_several_faults
from splitbrain.harness.scenarios.scenario import Fault, Scenario, SimulatedRun
from splitbrain.harness.scenarios.script import Invocation
from splitbrain.harness.store.redaction import hide_in_options
from splitbrain.harness.support.terminal import make_printable

_BRIEF_LINES_MAX = 50
_BRIEF_FAULTS = 10


def format_timeline(scenario: Scenario, played: SimulatedRun | None = None, *, brief: bool = False) -> str:
    """Format the scenario as text, with one line for each operation or fault, in order of time.

    The text ends with the failure that the scenario records. If `played`, a run of the scenario, is given,
    its summary and evidence are appended. If `brief`, a long scenario is cut to its first faults.
    """
    lines = [f"{scenario.system}: {scenario.workload}, reads {scenario.reads}: {scenario.describe_size()}"]
    if scenario.bug:
        lines.append(f"with the bug {scenario.bug}")
    if scenario.agent:
        lines.append(f"agent: {' '.join(scenario.agent)}")
    lines += [f"{'start-up':>12}  {one.at:.4f} s: {_format_fault(one, ())}" for one in scenario.startup]
    events: list[tuple[float, str]] = []
    events += [(one.at, _format_operation(scenario, one)) for one in scenario.operations]
    ambiguous = find_kinds_with_several_faults(scenario.faults)
    events += [(one.at + one.wait, _format_fault(one, ambiguous)) for one in scenario.faults]
    hidden = len(events) + len(scenario.departures) if brief else 0
    if is_cut := hidden > _BRIEF_LINES_MAX:
        events = events[len(scenario.operations) :][:_BRIEF_FAULTS]
    lines += [f"{at:10.3f} s  {text}" for at, text in sorted(events, key=lambda event: event[0])]
    if is_cut:
        lines.append(f"{'':12}  and {hidden - len(events):,} more steps, which the file lists")
    for departed in () if is_cut else scenario.departures:
        late = f" by {departed.delay_ms:g} ms" if departed.delay_ms else ""
        lines.append(f"            {departed.place} {departed.number}: {departed.kind}{late}")
    if scenario.left_out:
        lines.append(
            f"{'then':>12}  {', '.join(scenario.left_out)} stay down until the others have recovered"
        )
    if scenario.final:
        lines.append(f"{'at the end':>12}  every client reads once more")
    if scenario.failure:
        lines.append(f"{'':12}  -> {scenario.failure}")
    if played is not None:
        lines.append(f"{'':12}     {played.results.summary}")
        for verdict in played.results.verdicts:
            if verdict.valid in ("invalid", "allowed"):
                lines += [f"{'':12}     {evidence.summary}" for evidence in verdict.evidence[:1]]
    return "\n".join(map(make_printable, lines))


def _format_operation(scenario: Scenario, one: Invocation) -> str:
    node = generate_node_names(scenario.nodes, scenario.datacenters)[one.thread % scenario.nodes]
    what = f"{one.f}"
    if one.key is not None:
        what += f" {one.key}"
    if one.f == "cas" and _is_list_of_length(one.value, 2):
        what += f": {one.value[0]} -> {one.value[1]}"
    elif one.f == "txn" and _are_all_lists_of_length(one.value, 3):
        what = ", ".join(f"{f} {key}" if f == "r" else f"{f} {key} {value}" for f, key, value in one.value)
    elif one.value is not None:
        what += f" := {one.value}" if one.f == "write" else f" {one.value}"
    # Only the system file knows which services get requests, and only a run where a client has moved.
    where = "" if scenario.names or scenario.is_resizing else f" of {node}"
    return f"client {one.thread}{where}: {what}"


def _format_fault(fault: Fault, ambiguous: Collection[str]) -> str:
    key = f" [{fault.key}]" if fault.kind in ambiguous and fault.key is not None else ""
    return f"{fault.f.replace('-', ' ', 1)}{key} {format_fault_value(fault.value)}".rstrip()


def format_fault_value(value: Any) -> str:
    """Format the nodes, links and other fields of a fault's value."""
    if not isinstance(value, Mapping):
        return "" if value is None else str(value)
    parts = []
    if "cut" in value:
        parts.append(_format_links(value["cut"]))
    if "nodes" in value:
        nodes = value["nodes"]
        parts.append(
            (", ".join(map(str, nodes)) or "no node") if isinstance(nodes, list | tuple) else str(nodes)
        )
    for name, item in value.items():
        if name not in ("cut", "nodes", "target", "note", "links", "waited"):
            parts.append(f"{name} {item}")
    if "links" in value:
        parts.append(f"on {_format_links(value['links'])}")
    return "; ".join(parts)


def _format_links(links: Any) -> str:
    """Format a list of links as "n1>n2, n2>n3". Any other value, such as "all", is converted with `str`."""
    if not _are_all_lists_of_length(links, 2):
        return str(links)
    return ", ".join(f"{sender}>{receiver}" for sender, receiver in links)


def _is_list_of_length(value: Any, length: int) -> bool:
    """Return whether `value` is a list or tuple of `length` items.

    The check is needed because a hand-written scenario may contain any value.
    """
    return isinstance(value, list | tuple) and len(value) == length


def _are_all_lists_of_length(values: Any, length: int) -> bool:
    return isinstance(values, list | tuple) and all(_is_list_of_length(one, length) for one in values)


def format_as_pytest_test(scenario: Scenario, file: Path | None = None) -> str:
    """Return the source of a pytest test, for `file`, that fails until the scenario's bug is fixed."""
    scenario = make_portable(scenario, file.parent if file else Path.cwd())
    imports, location = format_location(scenario)
    name = to_python_identifier(f"{scenario.workload} {scenario.failure or 'holds'}")
    fields = []
    defaults = Scenario(workload="", time_limit=0.0)
    for name_of_field, value in scenario.to_builtins().items():
        if name_of_field in ("version", "failure", "key"):
            continue
        if name_of_field in _TYPES:
            if value:
                fields.append(
                    f"        {name_of_field}=[\n{_format_constructor_calls(name_of_field, value)}        ],"
                )
        elif name_of_field in ("workload", "time_limit") or value != getattr(defaults, name_of_field):
            fields.append(f"        {name_of_field}={format_field_value(scenario, name_of_field, value)},")
    body = "\n".join(fields)
    return (
        format_standard_imports(body)
        + ("from splitbrain.harness.systems.lookups import LeaderLookup\n" if scenario.lookups else "")
        + (
            "from splitbrain.harness.scenarios.scenario import Fault, PacketOrDiskFault, Scenario, simulate\n"
            f"{imports}from splitbrain.harness.scenarios.script import Invocation\n\n\n"
            f"def test_{name}() -> None:\n"
            f"    # {make_printable(scenario.failure or 'no failure')}\n"
            f"    scenario = Scenario(\n{body}\n    )\n"
            f"{location}    assert simulate(scenario).failure is None\n"
        )
    )


def format_location(scenario: Scenario) -> tuple[str, str]:
    """Return the import and the statement with which a test finds its project, if it needs one."""
    if scenario.origin is None:
        return "", ""
    return (
        "from splitbrain.harness.scenarios.scenario import Origin, locate\n",
        "    scenario = locate(scenario, __file__)\n",
    )


def format_field_value(scenario: Scenario, field: str, value: Any) -> str:
    """Return a field's value as Python. A test gets committed, so it reads secrets from variables."""
    if field == "origin":
        return repr(scenario.origin)
    if (shown := getattr(hide_in_options(scenario), field)) == getattr(scenario, field):
        return repr(value)

    def format_text(name: str, text: str, hidden: str) -> str:
        variable = f"SPLITBRAIN_{to_python_identifier(name).upper()}"
        return repr(text) if text == hidden else f"os.environ[{variable!r}]"

    if field == "extra":
        items = (
            f"{name!r}: {format_text(f'setting {name}', one, shown[name])}" for name, one in value.items()
        )
        return f"{{{', '.join(items)}}}"
    if field == "upgrade_to":
        pairs = enumerate(zip(value, shown, strict=True), 1)
        return f"[{', '.join(format_text(f'{field} {number}', *pair) for number, pair in pairs)}]"
    return f"shlex.split({format_text(field, shlex.join(value), shlex.join(shown))})"


def format_standard_imports(code: str) -> str:
    """Return the imports that the results of `format_field_value` need."""
    uses = {"os": "os.environ[", "shlex": "shlex.split("}
    return "".join(f"import {module}\n" for module, use in uses.items() if use in code)


def to_python_identifier(text: str) -> str:
    """Convert the text to lowercase words joined by underscores, for use at the end of a Python identifier.

    Characters that an identifier cannot contain, such as "²", are treated as spaces.
    """
    allowed = "".join(one if f"_{one}".isidentifier() else " " for one in text.lower())
    return re.sub(r"\W+", "_", allowed).strip("_")


_TYPES = {
    "startup": "Fault",
    "operations": "Invocation",
    "faults": "Fault",
    "departures": "PacketOrDiskFault",
    "lookups": "LeaderLookup",
}


def _format_constructor_calls(field: str, values: list[list[Any]]) -> str:
    return "".join(
        f"            {_TYPES[field]}({', '.join(repr(item) for item in value)}),\n" for value in values
    )
