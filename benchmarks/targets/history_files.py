"""Write one generated history in each format, for `benchmarks.targets.files`.

    python -m benchmarks.targets.history_files DIRECTORY plain|varied|transactions OPERATIONS

`plain` has 20 clients and 1,000 registers. `varied` adds string keys, a nemesis, and timeouts with an error.
"""

from __future__ import annotations

import csv
import json
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import msgspec

from benchmarks import _histories, elle
from benchmarks.targets.files import FORMATS
from splitbrain.harness.history import NEMESIS, Op, edn

_EVENTS_PER_FAULT = 1000


def generate_events(content: str, count: int) -> Iterator[Op]:
    if content == "transactions":
        yield from elle.generate(count, workload="list-append", crash_rate=0.01, bad=False, seed=3)
        return
    kind = _histories.Kind(count, clients=20, keys=1000, crash_rate=0.01 * (content == "varied"), seed=3)
    for op in _histories.history(_histories.generate(kind)).ops:
        if content == "varied":
            op.key, op.error = f"key-{op.key}", "timeout" if op.type == "info" else None
            if op.index % _EVENTS_PER_FAULT == 0:
                yield Op(0, op.time, "info", NEMESIS, "partition", value={"n1": ["n2", "n3"]})
        yield op


def write_files(directory: Path, ops: Iterator[Op], has_errors: bool) -> None:
    with ExitStack() as stack:
        operations, events, table, jepsen = (
            stack.enter_context((directory / name).open("w")) for name in FORMATS
        )
        names = ["process", "type", "f", "key", "value", "start", "end"] + ["error"] * has_errors
        rows = csv.DictWriter(table, names)
        rows.writeheader()
        starts: dict[int | str, int] = {}
        for index, op in enumerate(ops):
            record: dict[str, Any] = {name: getattr(op, name) for name in names[:5]}
            record |= {"error": op.error} if op.error and has_errors else {}
            print(json.dumps({"index": index, "time": op.time} | record), file=events)
            jepsen.write(f"{{:index {index}, :time {op.time}, {_format_edn_fields(op)}}}\n")
            if op.type == "invoke":
                starts[op.process] = op.time
                continue
            record |= {"start": starts.pop(op.process, op.time), "end": op.time}
            print(msgspec.json.encode(record).decode(), file=operations)
            rows.writerow(record | {"value": op.value and json.dumps(op.value)})


def _format_edn_fields(op: Op) -> str:
    value = op.value if op.key is None else [op.key, op.value]
    if op.f == "txn" and value:
        value = [[f":{f}", *rest] for f, *rest in value]
    process = ":nemesis" if op.process == NEMESIS else op.process
    error = f", :error {edn.dumps(op.error)}" if op.error else ""
    return f":type :{op.type}, :process {process}, :f :{op.f}, :value {edn.dumps(value)}{error}"


if __name__ == "__main__":
    write_files(Path(sys.argv[1]), generate_events(sys.argv[2], int(sys.argv[3])), sys.argv[2] != "plain")
