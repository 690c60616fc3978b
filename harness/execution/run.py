"""What a run needs before it begins: its dependencies, and the record for repeating it at normal speed."""

from __future__ import annotations

import os
from contextlib import nullcontext

import msgspec

from splitbrain.harness import store
from splitbrain.harness.store import TestRecord
from splitbrain.harness.systems.support import client_program
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import SetupError, World
from splitbrain.harness.worlds.world import ProbeIsolation, WorldWithConstantSurroundings

_OPEN_FILES_MIN = 32


class MissingDependency(Exception):
    """A dependency of the world or the system is missing. The message says how to install it."""


def find_missing_run_dependency(test: Test, world: World) -> str | None:
    """Return a message that names a missing dependency of the world or the system, and how to install it.

    Return None if nothing is missing.
    """
    missing = _explain_low_file_limit() or world.find_setup_problem()
    if missing is None and not world.foreign:  # on a remote node, a missing program shows at its start
        missing = test.system.find_setup_problem(test.options)
    if missing is None and test.options.client:
        called = tuple(getattr(test.system, "called_functions", ()))
        command = tuple(test.options.client)
        isolate: ProbeIsolation = nullcontext
        if isinstance(world, WorldWithConstantSurroundings):
            try:
                isolate = world.prepare_client_probe(command)
            except SetupError as error:
                return str(error)
        missing = client_program.find_program_problem(command, called, isolate)
    return missing


def _explain_low_file_limit() -> str | None:
    limit = os.sysconf("SC_OPEN_MAX") if hasattr(os, "sysconf") else -1
    if 0 <= limit < _OPEN_FILES_MIN:
        return f"a process may open only {limit} files, which is too few for a run; raise it: ulimit -n 1024"
    return None


def copy_record_at_normal_speed(record: TestRecord) -> TestRecord:
    """Return a copy of the record for repeating its run without `--speed`. The copy's start time is now."""
    command = [word for word in record.command if not word.startswith("--speed=")]
    return msgspec.structs.replace(record, speed=1, command=command, started=store.format_current_time())
