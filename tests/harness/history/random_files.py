"""Random history files in every line format: mostly sound, with unusual values and some damage."""

import csv
import io
import json
import re

from splitbrain.harness.history import BrokenHistory, edn
from splitbrain.harness.history.formats import ReadOptions, read_with_options
from splitbrain.harness.limits import LimitExceeded

VALUES = [
    *(None, None, True, False, False, 0, 1, -1, -7, 127, 128, 200, 404, 2**31, 2**63 - 1, 2**63, -(2**63)),
    *(0.0, 1.0, 1.5, 1e300, "", " ", "0", "1", "01", "1 ", "1.0", "1.5", "-1", "é", 'a"b\\', "a,b", "#", "-"),
    *("OK", "TIMEOUT", "NotFound", "key not found", "nil", "nemesis", "info", "fail", "return", ":read"),
    *(
        [],
        [1],
        [1, 2],
        [0, None],
        ["a", [1, -2]],
        [1, 2, 3],
        [["R", 1]],
        [[":w", "x", 1], 2],
        edn.Set([1, None]),
    ),
    *({}, {"type": "ok", "value": 1}, {"error": "x"}, {"ok": False}, {"key": 1, "val": [2]}),
]
FIELDS = (
    *(
        "error",
        "node",
        "version",
        "index",
        "result",
        "ok",
        "found",
        "unknown",
        "old",
        "new",
        "code",
        "status",
    ),
    *("exception", "region", "item", "Value", "errno", "res", "input", "output", "key", "value", "process"),
)
FRAGMENTS = [
    *'{}[]()"\\,:;# \t\n\r0-.e\0\x1a\ufeff\xa0',
    *("#_", "#a ", "//", "\n\n", "\n#", "{}\n", '""', "9" * 19, "1" * 1001, ".12345678901234567891"),
    "[" * 101 + "]" * 101,
]
WORKLOADS = [
    "read write",
    "read write cas",
    "get put append",
    "get put delete",
    "txn",
    "add read",
    "acquire release",
]


def draw_records(random):
    """Return records of events or of whole operations."""
    functions = random.choice(WORKLOADS).split()
    name, spell, client = (random.choice([int, int, "x{}".format]) for _ in range(3))
    keys, events, operations, open_, time = random.choice(["field", "tuple", "none"]), [], [], {}, 1
    for step in range(random.randint(6, 30)):
        time += random.choice([0, 1, 50])
        process = random.choice([0, 1, 2, 0, 1, 2, "nemesis"])
        if process == "nemesis":
            events.append({"process": process, "type": "info", "f": "kill", "value": ["n1"], "time": time})
            operations.append(events[-1] | {"start": time // 2})
            continue
        is_end = process in open_
        f, key, start, new = open_.pop(process, (random.choice(functions), name(step % 3), time, spell(step)))
        seen = spell(random.randint(0, step)) if is_end else None
        steps = [[":append", key, new], ["r", key, seen and [seen]]]
        value = {"read": seen, "get": seen, "delete": None, "cas": [1, new], "txn": steps}.get(f, new)
        type_ = random.choice(["ok"] * 5 + ["fail", "info"]) if is_end else "invoke"
        event = {"process": client(process), "type": type_, "f": f, "value": value, "time": time}
        events.append(event | {"field": {"key": key}, "tuple": {"value": [key, value]}, "none": {}}[keys])
        if is_end:
            operations.append(events[-1] | {"start": start})
        else:
            open_[process] = f, key, time, new
    end = random.choice(["end", "end", "duration"])
    for one in operations:
        one[end] = one.pop("time") - one["start"] * (end == "duration")
    completions = [one for one in events if one["type"] != "invoke"]
    numbered = [one | {"index": at} for at, one in enumerate(events)]
    returns = [one | {"type": one["type"].replace("ok", "return")} for one in events]
    untyped = [{name: one[name] for name in one if name != "type"} for one in operations]
    return random.choice([events, numbered, returns, completions, operations, operations, untyped])


def change_records(records, random):
    for _ in range(random.randint(0, 3)):
        name = random.choice(random.choice([FIELDS, list(records[0]), ("value", "result", "error")]))
        values, is_removed = random.sample(VALUES, 2), random.random() < 0.2
        for one in random.sample(records, random.choice([1, len(records) // 2, len(records)])):
            one[name] = random.choice(values)
            if is_removed:
                del one[name]
    if random.random() < 0.2:
        records.sort(key=lambda one: str(one.get("process")))
    if random.random() < 0.05:
        records.insert(random.choice([0, len(records)]), {"seed": 7})


def format_records(records, syntax, random):
    if syntax == "json":
        separators = random.choice([(",", ":"), (", ", ": "), (" ,\t", " : ")])
        return "".join(json.dumps(one, separators=separators, ensure_ascii=False) + "\n" for one in records)
    if syntax == "edn":
        tag = random.choice(["", "#jepsen.history.Op"])
        return "".join(tag + edn.dumps({f":{name}": one[name] for name in one}) + "\n" for one in records)
    text, names = io.StringIO(), list(dict.fromkeys(name for one in records for name in one))
    quoting = random.choice([csv.QUOTE_MINIMAL, csv.QUOTE_MINIMAL, csv.QUOTE_ALL])
    writer = csv.DictWriter(
        text, names, delimiter=random.choice(",;\t|"), lineterminator="\n", quoting=quoting
    )
    writer.writeheader()
    writer.writerows(records)
    return text.getvalue()


def change_text(text, random):
    for _ in range(random.choice([0, 0, 0, 1, 1, 2])):
        at = random.choice([one.start() for one in re.finditer(r"\b|\W", text)])
        text = text[:at] + random.choice(["", *FRAGMENTS]) + text[at + random.randint(0, 1) :]
    changes = [
        *(text[:-1], text[: -random.randint(2, 30)], text * 2, "\ufeff" + text, "A title\n\n" + text),
        *(text.replace("\n", "\r\n"), text.replace("\n", "\n\n")),
    ]
    return random.choice([text] * 14 + changes)


def draw_file(random):
    """Return the content of a file, and the options to read it with."""
    records = draw_records(random)
    change_records(records, random)
    syntax = random.choice(["json", "edn", "csv"])
    text = format_records(records, syntax, random)
    if syntax != "csv" and random.random() < 0.3:
        text = (
            "["
            + random.choice(["\n" if syntax == "edn" else ",\n", ",", ",\n\n"]).join(text.splitlines())
            + "]\n"
        )
    text = change_text(text, random)
    return text.encode(), ReadOptions(
        keyed=random.random() < 0.1,
        types=random.choice([{}, {}, {}, {"TIMEOUT": "fail", "404": "info"}, {"*": "info"}]),
        missing=random.choice([(), (), (), ("NotFound", "-1", "1")]),
        model_functions=random.choice([(), ("read", "write", "cas"), ("get", "put", "append")]),
        is_model_built_in=random.random() < 0.8,
    )


def describe_reading(path, options):
    """Return the error, or all that a checker can see of the history. `repr` tells 1 from 1.0 and True."""
    try:
        history = read_with_options(path, options)
    except (BrokenHistory, LimitExceeded) as error:
        return str(error)
    values, operations = history.values, history.operations
    arrays = [getattr(history, name) for name in ("time", "type", "process", "f", "key", "node", "version")]
    arrays += [values.kind, values.first, values.second, operations.complete]
    return [
        *(f"{history.get_line_number(at)!r}: {history.ops[at]}" for at in range(len(history))),
        *(f"{array.dtype} {array.tolist()}" for array in arrays),
        repr([history.fs, history.keys, history.nodes, history.by_time, history.results(operations)]),
        *history.warnings,
    ]
