"""Runs many `splitbrain` commands in one process, because its start takes longer than a virtual run.

Each line of the input is a JSON list: a file for the command's standard output, and its arguments. Each line
of the output is the exit code. The release under test runs this file, so it imports nothing of the benchmark.
Arguments that begin with `pytest` run a scripted test instead.

With `--lean`, a run writes no HTML pages and no setup.json, and a command parses its system file only once.
That saves a third of the time. The checkers and the judge read none of those files.
"""

from __future__ import annotations

import gc
import json
import os
import sys
from collections.abc import Callable
from functools import cache
from importlib import import_module
from importlib.metadata import entry_points

_WRITERS = {
    "reading.report": "write",
    "reading.index": "update_or_print_error",
    "run.run_files": "write_setup_record",
}
_ALLOCATIONS_PER_COLLECTION = 100_000


def _make_lean() -> Callable[[], None]:
    """Return a function that empties the cache of system files."""
    files = import_module("splitbrain.harness.systems.described.file")
    original, cached = files.read_description, cache(files.read_description)
    for module in [*sys.modules.values()]:
        if getattr(module, "__dict__", {}).get("read_description") is original:
            vars(module)["read_description"] = cached
    for name, function in _WRITERS.items():
        setattr(import_module(f"splitbrain.harness.{name}"), function, lambda *_, **__: None)
    return cached.cache_clear


def main() -> None:
    (command,) = entry_points(group="console_scripts", name="splitbrain")
    run = command.load()
    forget_files = _make_lean() if "--lean" in sys.argv else lambda: None
    gc.set_threshold(_ALLOCATIONS_PER_COLLECTION)
    # pytest redirects the standard descriptors during each command.
    with os.fdopen(os.dup(0)) as requests, os.fdopen(os.dup(1), "w", buffering=1) as codes:
        for line in requests:
            path, *arguments = json.loads(line)
            forget_files()
            with open(path, "w") as output, open(f"{path}.log", "w") as errors:
                os.dup2(output.fileno(), 1)
                os.dup2(errors.fileno(), 2)
                sys.argv = ["splitbrain", *arguments]
                is_script = arguments[0] == "pytest"
                code = int(import_module("pytest").main(arguments[1:])) if is_script else run()
                sys.stdout.flush()
                sys.stderr.flush()
            codes.write(f"{code}\n")
            gc.collect()
            gc.freeze()  # pytest collects garbage several times in each session


if __name__ == "__main__":
    main()
