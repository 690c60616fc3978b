"""Reads the faults that a scripted test names, and builds their nemeses as for any other run.

A world sets up some faults before its nodes start, such as the file system for power cuts. That costs time,
and changes what programs can do, so it happens only for the kinds that the test's files name.
"""

from __future__ import annotations

import linecache
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from msgspec import structs

from splitbrain.harness import assembly, spares
from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.faults.plan import FaultOption, FaultPlan, InvalidFault, NemesisError, PlannedFault
from splitbrain.harness.faults.plan_text import format_fault, parse_plan
from splitbrain.harness.store import TestRecord
from splitbrain.harness.systems.addresses import check_plan_for_fixed_addresses
from splitbrain.harness.test import Package, Test
from splitbrain.harness.worlds import World
from splitbrain.nemesis import FaultTiming, build_package
from splitbrain.nemesis.sequences import SEQUENCES, STRAGGLER

_SCHEDULE_SECONDS = 20.0
"""The length of the schedule that a nemesis draws. A test takes only its first fault."""
_TRIGGER_SECONDS = 30.0
_KIND_IN_TEXT = re.compile(rf"""["',]\s*({"|".join(KINDS)})["':\[,]""")
_CLIENT_IN_TEXT = re.compile(
    r"""["',]\s*(?:partition|network|request)[:\[].*\bclient\b(?![.(])"""
    r"""|\.(?:isolate|partition|slow)\((?:.*|[^)]*)["']client["']"""
)
CLIENT_FAULT = "partition:client"
"""A fault whose set-up serves all faults on the client's links."""
_RESIZE_IN_TEXT = re.compile(r"""["',]\s*membership[:\[][^"'\n]*\b(add|remove)\b""")
_MESSAGE_ORDER = "message order"


def parse_faults(text: str) -> list[PlannedFault]:
    """Return the faults of a plan's text. Raises NemesisError if one is not for a `with` block."""
    plan = parse_plan(text)
    if plan.is_empty or plan.mixture or plan.images:
        raise NemesisError(f"{text} is for a generated run; name one fault, such as partition:leader")
    # With brackets, the words of a kind's options apply together, and may name any victim.
    items: dict[int | str, str] = {}
    for position, one in enumerate(plan.faults):
        if isinstance(one, FaultOption):
            head = items.get(one.kind, one.kind).removesuffix("[]")
            items[one.kind] = ":".join((head, *one.words)) + "[]"
        else:
            items[position] = format_fault(one)
    return [*map(_fit_to_block, parse_plan(",".join(items.values())).faults)]


def _fit_to_block(fault: PlannedFault) -> PlannedFault:
    trigger = fault.trigger
    if fault.duration or fault.every or fault.times or trigger.anchor or trigger.start is not None:
        raise NemesisError(
            f"{format_fault(fault)}: the `with` block times a test's fault; remove the keys for its timing, "
            "and use cluster.sleep() or nested blocks"
        )
    if sequences := {*SEQUENCES, STRAGGLER}.intersection(fault.variants):
        raise NemesisError(
            f"{min(sequences)} is a series of faults; write a loop, with a block for {fault.kind}:NODE"
        )
    if fault.awaited and trigger.timeout is None:  # a run would wait until its time limit
        return structs.replace(fault, trigger=structs.replace(trigger, timeout=_TRIGGER_SECONDS))
    return fault


def build_nemesis(
    fault: PlannedFault,
    test: Test,
    record: TestRecord,
    capabilities: frozenset[str],
    forbidden: Mapping[str, str],
) -> Package:
    """Return the package of one fault. `capabilities` are the cluster's. Raises NemesisError."""
    system, options, plan = test.system, test.options, FaultPlan((fault,))
    if spares.is_resizing(plan) and not options.spares:
        spares.add_spares(record.world, system, options, test.workload)  # raises if the run can have none
        raise NemesisError(
            "spare nodes are set up before the nodes start, so add faults=['membership:add'] to the marker "
            "or to start_cluster()"
        )
    nodes = test.nodes + options.spares
    seconds = system.get_fault_duration_seconds(options)
    try:
        package = build_package(
            plan,
            capabilities=capabilities | assembly.list_run_capabilities(record, system, options),
            nodes=len(test.nodes),
            timing=FaultTiming(
                max(_SCHEDULE_SECONDS, 2 * seconds), seconds, nodes=nodes, roles=options.roles
            ),
            seed=test.seed,
            forbidden=forbidden,
        )
        check_plan_for_fixed_addresses(plan, system, options)
    except InvalidFault as error:
        raise NemesisError(error.why) from None
    return package


def find_named_kinds(files: Iterable[Path]) -> list[str]:
    """Return the kinds of fault that begin a string in the files, if these call `fault` at all.

    `CLIENT_FAULT` follows them if a fault seems to name the client, and `membership:add` if one seems to add
    or remove a member.
    """
    source = "".join(line for file in files for line in linecache.getlines(str(file)))
    kinds = sorted({*_KIND_IN_TEXT.findall(source)}) if ".fault(" in source else []
    if kinds and _RESIZE_IN_TEXT.search(source):
        kinds.append("membership:add")
    return [*kinds, CLIENT_FAULT] if _CLIENT_IN_TEXT.search(source) else kinds


def needs_spares(texts: Sequence[str], test: Test, world: str) -> bool:
    """Return whether one of the faults adds or removes a member, and the test's cluster can do that."""
    is_wanted = any(spares.is_resizing(parse_plan(text)) for text in texts)
    return is_wanted and not spares.explain_fixed_size(world, test.system, test.options, test.workload)


def list_declared_faults(value: object) -> list[str]:
    """Return the texts in the value of the keyword `faults`."""
    return [*map(str, value)] if isinstance(value, list | tuple | set) else [str(value)]


def prepare_faults(
    texts: Sequence[str], test: Test, record: TestRecord, world: World, *, is_declared: bool
) -> tuple[TestRecord, list[Package]]:
    """Ask the world's hosts for these faults. Return the record with their answer, and the packages.

    Raises SetupError, and NemesisError for a declared fault that is wrong or impossible. Any other may belong
    to another test of the file.
    """
    if not texts:
        return record, []
    record = structs.replace(record, **assembly.probe_world_capabilities(world, ",".join(texts)))
    capabilities = world.capabilities.union(record.besides)

    def iter_packages(text: str) -> Iterator[Package]:
        for fault in parse_faults(text):
            package = build_nemesis(fault, test, record, capabilities, record.forbidden)
            # The test may use a variant that holds messages.
            yield replace(package, capabilities=package.capabilities | (capabilities & {_MESSAGE_ORDER}))

    packages: list[Package] = []
    for text in texts:
        with suppress(*() if is_declared else (NemesisError,)):
            packages += iter_packages(text)
    return record, packages
