"""Fuzz targets for the history and EDN readers.

A reader may refuse any input with BrokenHistory, LimitExceeded or EdnError. An error that names a line
outside the file is a finding, and so is a history or a value that changes when it is written and read again.
"""

from __future__ import annotations

import gzip
from pathlib import Path

from splitbrain.harness.history import BrokenHistory, edn, formats
from splitbrain.harness.limits import LimitExceeded

from .reader import NUMBERS, TESTS, Reader

_SEEDS = (
    b"title\nprocess;type;f;key;value;time_ms\n0;invoke;cas;k;[1, 2];1,5\n0;ok;cas;k;FALSE;2,5\n",
    b"client,op,value,result,start,end,status\nc,append,a,,9:00:00,9:00:01,ok\nd,get,,a,9:00:02,,\n",
    b'{"n": 1, "ops": [{"Kind": false, "Id": 0, "Value": {"Op": 1, "Arg1": 1, "Arg2": 0}}, // call\n'
    b'{"Kind": true, "Id": 0, "Value": {"Ok": true, "Exists": false, "Unknown": false}},]}',
    b'{"ClientId":1,"Call":"2026-01-31T12:00:00Z","Return":"2026-01-31T12:00:01.5Z","Input":{"Type":"range",'
    b'"Txn":null,"Range":{"Start":"k","End":"","Revision":0}},"Output":{"Range":{"KVs":[{"Value":{}}]}}}',
    b"{:history [#a/Op{:type :ok :value #:a{:b #{\\u0041 1/2 1N} #_0 [a#b] ##Inf} :version 1 :node :n}]}",
)
_WORDS = [
    *b"type process f key value time index node version error exception start end result old new ok found"
    b" invoke fail info return call nemesis read write cas get put append txn Input Output v t".split(),
    *b'null nil true false ##NaN [] {} #{} "" "1" [1,2] [1,2,3] ["k",null]'.split(),
    *b'[["r",1]] [[[1],2,3]] {"a":[]} {[1],2} "2026-01-31T12:00Z" "\\ud800" \\ " # ; // /* , :'.split(),
    *NUMBERS,
    b"[" * 97 + b"]" * 97,
    b"\n",
]
_OPTIONS = (
    formats.ReadOptions(),
    formats.ReadOptions(model_functions=("read", "write", "cas")),
    formats.ReadOptions(keyed=True, model_functions=("get", "put", "append")),
    formats.ReadOptions(fields={"time": ["index"]}, ignored=["value"], functions={"1": "read"}),
)


def _read_edn(data: bytes) -> None:
    try:
        values = [value for _, value in edn.loads(data.decode(errors="replace"))]
    except edn.EdnError:
        values = []
    for text in map(edn.dumps, values):
        try:
            assert [edn.dumps(one) for _, one in edn.loads(text)] == [text], "an EDN value changed"
        except edn.EdnError as error:
            # The symbol a and the string "a" become one value, which a set or a map then has twice.
            assert "twice" in error.why, error


def _read_history(data: bytes) -> None:
    path, exported = Path("history"), Path("exported.edn")
    path.write_bytes(data)
    try:
        history = formats.read_with_options(path, _OPTIONS[len(data) % len(_OPTIONS)])
    except BrokenHistory as error:
        assert 1 <= error.line <= len(data) + 1 or data.startswith(b"\x1f\x8b"), error
        return
    except LimitExceeded:
        return
    formats.write_edn(history, exported)
    if history.keys == [None] and not history.warnings:
        try:
            again = formats.read(exported)
        except (BrokenHistory, LimitExceeded):  # keyed values in disguise, or one more level of nesting
            return
        assert again.operations.complete.tolist() == history.operations.complete.tolist(), "a history changed"


def _history_seeds() -> list[bytes]:
    files = [*TESTS.glob("histories/*"), *TESTS.glob("harness/history/inputs/*")]
    packed = [gzip.compress(_SEEDS[0]), _SEEDS[0].decode().encode("utf-16")]
    return [*_SEEDS, *packed, *(file.read_bytes() for file in files if file.is_file())]


def _edn_seeds() -> list[bytes]:
    return [_SEEDS[-1], *(file.read_bytes()[:500] for file in TESTS.rglob("*.edn"))]


HISTORY = Reader(_read_history, _history_seeds, _WORDS)
EDN = Reader(_read_edn, _edn_seeds, _WORDS)
