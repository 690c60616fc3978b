"""One random history, written in every supported form, gets one verdict."""

import csv
import gzip
import io
import json
from datetime import UTC, datetime, timedelta, timezone
from random import Random

import pytest

from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness.history import History, Op, edn
from splitbrain.harness.history.formats import read

SEEDS = range(12)


def simulated(seed):
    """Three clients of two registers. With an odd seed, reads return any earlier value."""
    random = Random(seed)
    ops, open_, processes, values = [], {}, [0, 1, 2], {"a": [None], "b": [None]}
    while len(ops) < 40 or open_:
        thread = random.choice(list(open_) if len(ops) >= 40 else range(3))
        process, step = processes[thread], len(ops)
        if thread not in open_:
            f, key = random.choice(["read", "read", "write", "cas"]), random.choice("ab")
            value = {"read": None, "write": step, "cas": [values[key][-1], step]}[f]
            open_[thread] = Op(step, step + 1, "invoke", process, f, key, value)
            ops.append(open_[thread])
            continue
        call = open_.pop(thread)
        type_, value = random.choice(["ok"] * 6 + ["fail", "info"]), call.value
        if call.f == "read":
            value = (
                (random.choice(values[call.key]) if seed % 2 else values[call.key][-1])
                if type_ == "ok"
                else None
            )
        elif call.f == "cas" and value[0] != values[call.key][-1]:
            type_ = "fail"
        elif type_ != "fail":
            values[call.key].append(value[1] if call.f == "cas" else value)
        processes[thread] += 3 * (type_ == "info")
        ops.append(Op(step, step + 1, type_, process, call.f, call.key, value))
    return History(ops)


def date(time, random):
    moment = datetime(2026, 1, 31, 23, 59, 58, tzinfo=UTC) + timedelta(seconds=time / 8)
    return moment.astimezone(timezone(timedelta(hours=random.randint(-9, 9)))).isoformat()


TIMES = [lambda time, _: time, lambda time, _: time / 8, lambda time, _: str(time), date]


def events(history, random):
    """Events with any kind of time, in line order or client by client, with keys as fields or as tuples."""
    stamp, as_tuples = random.choice(TIMES), random.random() < 0.5
    ops = sorted(history.ops, key=lambda op: op.process) if random.random() < 0.5 else history.ops
    return [
        {"process": op.process, "type": op.type, "f": op.f, "time": stamp(op.time, random)}
        | ({"value": [op.key, op.value]} if as_tuples else {"key": op.key, "value": op.value})
        for op in ops
    ]


def operations(history, random):
    stamp = random.choice(TIMES)
    records = [
        {"client": call.process, "op": call.f, "key": call.key, "value": end.value, "status": end.type}
        | {"start": stamp(call.time, random), "end": stamp(end.time, random)}
        for call, end in history.pairs()
    ]
    return random.sample(records, len(records))


def porcupine_operations(history, random):
    return [
        {"ClientId": call.process, "Call": call.time, "Return": end.time}
        | {"Input": {"Op": call.f, "Key": call.key, "Value": call.value}}
        | {"Output": {"Value": end.value if call.f == "read" else None, "Unknown": end.type == "info"}}
        for call, end in history.pairs()
        if end.type != "fail"
    ]


def porcupine_events(history, random):
    halves = []
    for number, one in enumerate(porcupine_operations(history, random)):
        for kind, time, value in ((False, "Call", "Input"), (True, "Return", "Output")):
            halves.append(
                (one[time], {"ClientId": one["ClientId"], "Kind": kind, "Value": one[value], "Id": number})
            )
    return [half for _, half in sorted(halves, key=lambda half: half[0])]


def respelled(records, random):
    """Fields in any order, and names and words in any case."""
    case = random.choice([str, str.upper, str.capitalize])
    names = random.sample(list(records[0]), len(records[0]))
    words = ("type", "f", "op", "status")
    return [
        {case(name): case(one[name]) if name in words else one[name] for name in names} for one in records
    ]


def as_edn(record):
    return edn.dumps({f":{name}": value for name, value in record.items()})


def as_csv(separator):
    def write(records):
        text = io.StringIO()
        writer = csv.DictWriter(text, list(records[0]), delimiter=separator, lineterminator="\n")
        writer.writeheader()
        writer.writerows(records)
        return text.getvalue()

    return write


def as_log(history, prefix):
    return "".join(
        f"{prefix}:c{op.process}\t:{op.type}\t:{op.f}\t{edn.dumps([op.key, op.value])}\n"
        for op in history.ops
    )


NESTED = {
    "lines": lambda records: "".join(json.dumps(one) + "\n" for one in records),
    "compact": lambda records: "\n".join(json.dumps(one, separators=(",", ":")) for one in records),
    "array": json.dumps,
    "indented": lambda records: "".join(json.dumps(one, indent=2) for one in records),
    "inside an object": lambda records: json.dumps({"name": "x", "run": {"history": records}}, indent="\t"),
    "edn": lambda records: "\n".join(map(as_edn, records)),
    "edn vector": lambda records: "[" + " ".join(map(as_edn, records)) + "]",
    "edn inside a map": lambda records: "{:name x :history (" + "\n".join(map(as_edn, records)) + ")}",
}
FLAT = NESTED | {f"csv {separator!r}": as_csv(separator) for separator in ",;\t|"}
PREAMBLES = ["", "\n\n", "# a comment, with {braces}\n", "// a comment\n", "History of run 7\n\n"]
ENCODINGS = ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"]


def forms(history, random):
    for shape, layouts in (
        (events, FLAT),
        (operations, FLAT),
        (porcupine_operations, NESTED),
        (porcupine_events, NESTED),
    ):
        for name, layout in layouts.items():
            yield f"{shape.__name__} as {name}", layout(respelled(shape(history, random), random))
    yield "history.txt", as_log(history, "")
    yield "jepsen.log", as_log(history, "INFO [2026-01-31 12:00:00,001] jepsen worker 1 - jepsen.util ")


def verdict(history):
    return Linearizable("cas-register", initial=INFER_INITIAL).check(history).valid


def completed(history):
    return [(call.f, call.key, end.value) for call, end in history.pairs() if end and end.type == "ok"]


@pytest.mark.parametrize("seed", SEEDS)
def test_every_form_of_a_history_gets_the_same_verdict(tmp_path, seed):
    original, random, path = simulated(seed), Random(seed), tmp_path / "history"
    for name, text in forms(original, random):
        text = (random.choice(PREAMBLES) + text).replace("\n", random.choice(["\n", "\r\n", "\r"]))
        path.write_bytes(random.choice([bytes, gzip.compress])(text.encode(random.choice(ENCODINGS))))
        history = read(path)
        assert completed(history) == completed(original), name
        assert verdict(history) == verdict(original), name


def test_the_seeds_give_both_verdicts():
    assert {verdict(simulated(seed)) for seed in SEEDS} == {"valid", "invalid"}
