"""Histories that others recorded, recognised by their content, as the one `History`; EDN and JSON out.

Formats
-------
- our own: `history.jsonl`, or the folder of a run that holds it;
- Jepsen's `history.edn`: a map an event, one after another or in one vector or list;
- JSON: an array of events, as elle-cli takes it, or an event a line;
- Jepsen's `history.txt` and its log (`INFO jepsen.util - 0  :invoke  :read  nil`), which have no times;
- the maps of Porcupine's key-value tests, which are EDN with a `:key`.

Any of them may be compressed (gzip), and begin with a byte-order mark.

Rules
-----
1. The order of the lines is the real-time order, unless times go back: then the times are, if no process's
   own ones do (`order`). If some do, the lines are, and the times are left out; where the two say contrary
   things of two operations, that is a `BrokenHistory`, as it is if indices descend or events contradict
   each other.
2. Times that are missing repeat the last one. `History.warnings` tells of all that. Indices are made anew.
3. The nemesis is the process "nemesis", or any other of which all events are info. Clients may have names:
   they get numbers, and a warning says which. If none has a process, a completion belongs to the one
   operation that is open, of that function and value. A map without `:f` is a transaction ("txn").
4. Without any invocation, each operation began when its process's last one was over, or before all others:
   earlier than it did, so that nothing is taken to be before it that was not.
5. What a write's completion says was written counts: an invocation may leave it open (Knossos: `complete`).
6. With `keyed`, values are `[key value]` tuples of jepsen.independent, which EDN cannot tell from vectors. So
   they are if all values are such pairs, and reads begin with `[key nil]`.
7. A process that goes on after an `info` does so as another one, with a warning.
8. Some clients answer with a boolean. A cas or an acquire that ended as `ok` with `false` has failed; of a
   write that did nobody knows whether it was refused, or made a new entry: it is an `info`, with a warning.
"""

from __future__ import annotations

import gzip
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from difflib import get_close_matches
from pathlib import Path
from typing import IO, Any, cast

import msgspec
import numpy as np

from splitbrain.harness.history import NEMESIS, NOTHING, OK, OTHER, PLAIN, BrokenHistory, History, Op, edn
from splitbrain.harness.history.json_array import write_json
from splitbrain.harness.history.op import TYPE_CODES, NotAnEvent, decode, encode
from splitbrain.harness.history.order import by_time

_KNOWN = "history.jsonl, Jepsen's history.edn, history.txt or log, JSON events"
_MARKS = {b"\xef\xbb\xbf": "utf-8-sig", b"\xff\xfe": "utf-16", b"\xfe\xff": "utf-16"}
_ARCHIVES = {b"PK\x03\x04": "a zip archive", b"\xfd7zXZ": "compressed by xz", b"BZh": "compressed by bzip2"}
_ARCHIVES |= {
    b"\x28\xb5\x2f\xfd": "compressed by zstd",
    b"JEPSEN": "Jepsen's own store: history.edn is beside it",
}

_WRITES = frozenset({"write", "cas", "add", "append", "enqueue", "push", "insert", "put"})
"""Functions of which the completion may say what was written."""
_TRIES = frozenset({"cas", "acquire"})
"""Functions that fail if they end with `false`."""
_DOUBTED = (_WRITES | {"release"}) - _TRIES - {"add"}
"""Functions of which nobody knows what `false` means. (Of an add it is that the set had the element.)"""

_Line = tuple[int, dict[str, Any]]


def opened(path: str | Path) -> IO[bytes]:
    """The file's content, unpacked and without its byte-order mark, from its beginning."""
    with Path(path).open("rb") as plain:
        packed = plain.read(2) == b"\x1f\x8b"
    file = cast(IO[bytes], (gzip.open if packed else open)(path, "rb"))
    if file.read(3) != b"\xef\xbb\xbf":
        file.seek(0)
    return file


def read(path: str | Path, *, keyed: bool = False, keep: bool = False) -> History:
    """The history in a file of any known format, or in a run's folder. `keep`: as `History.read` has it.

    Raises BrokenHistory if it is of none, or damaged; OSError if it cannot be read.
    """
    path = Path(path)
    if path.is_dir():
        path = path / "history.jsonl"
    with path.open("rb") as file:
        head = file.read(4096)
    if not keyed and _is_ours(path, head):
        history = History.read(path, keep=keep)
        if not _answers_no(history):
            return _completed(history)
    text = _text(path, head)
    start = re.sub(r"\A(?:\s+|;[^\n]*\n)+", "", text[:4096])
    if not start:
        return History([], source=path, warnings=[f"{path}: the file is empty"])
    warnings: list[str] = []
    if re.match(r'\[\s*(?:\{\s*"|\]\s*\Z)', start):
        events = _json_array(path, text)
    elif re.match(r'\{\s*"', start) or (path.suffix == ".jsonl" and re.match(r"\{\s*[^:\s]", start)):
        events = _json_lines(path, text)
    elif re.match(r"(?:#[A-Za-z][\w.-]*\s*)?[\[({]", start):
        events = _edn(path, text, start[:1] in "[(", warnings)
    elif _LOGGED.search(text):
        events = _log(path, text)
    else:
        raise BrokenHistory(path, 1, f"none of the known formats ({_KNOWN}): {start[:40]!r}")
    return _completed(_Events(path, events, warnings).history(keyed))


def _is_ours(path: Path, head: bytes) -> bool:
    """Whether the first line stands as `encode` writes it, whatever the file's name is: others' JSON lines
    may have the same fields, and keep none of our rules."""
    line, newline, _ = head.partition(b"\n")
    if not newline:  # the line is long, or the run was killed while it wrote it
        return path.suffix == ".jsonl"
    try:
        return encode(decode(line)) == line + newline
    except NotAnEvent:
        return False


def _text(path: Path, head: bytes) -> str:
    for magic, what in _ARCHIVES.items():
        if head.startswith(magic):
            raise BrokenHistory(path, 1, f"no history, but {what}")
    try:
        with opened(path) as file:
            data = file.read()
    except (EOFError, gzip.BadGzipFile) as error:
        raise BrokenHistory(path, 1, f"not gzip, or damaged: {error}") from error
    try:
        return data.decode(_MARKS.get(data[:2], "utf-8"))
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise BrokenHistory(path, line, f"not UTF-8: {error}") from error


# --- From text to events -------------------------------------------------------------------------------


def _json_array(path: Path, text: str) -> Iterator[_Line]:
    try:
        events = msgspec.json.decode(text)
    except msgspec.DecodeError as error:
        byte = re.search(r"\(byte (\d+)\)", str(error))
        line = text.encode().count(b"\n", 0, int(byte[1])) + 1 if byte else text.count("\n") + 1
        raise BrokenHistory(path, line, f"not JSON: {error}") from error
    # JSON does not say where a value stood; in every file seen so far, an event stands on a line of its own.
    lines = [number for number, line in enumerate(text.split("\n"), 1) if "{" in line]
    single = len(lines) == len(events)
    for position, event in enumerate(events):
        yield lines[position] if single else position + 1, event


def _json_lines(path: Path, text: str) -> Iterator[_Line]:
    for number, line in enumerate(text.split("\n"), 1):
        if line.strip():
            try:
                yield number, msgspec.json.decode(line)
            except msgspec.DecodeError as error:
                raise BrokenHistory(path, number, f"not JSON: {error}") from error


def _edn(path: Path, text: str, enclosed: bool, warnings: list[str]) -> Iterator[_Line]:
    try:
        for line, event in edn.loads(text, enclosed):
            yield line, _fields(event) if isinstance(event, dict) else event
    except edn.EdnError as error:
        if enclosed or not error.at_end or text.endswith("\n"):
            raise BrokenHistory(path, error.line, f"not EDN: {error.why}") from error
        warnings.append(
            f"{path}:{error.line}: the last form is cut short ({error.why}); the history ends before it"
        )


def _fields(event: dict[Any, Any]) -> dict[str, Any]:
    """An event of EDN as JSON would have it."""
    plain = {str(name).removeprefix(":"): value for name, value in event.items()}
    for name in ("type", "f", "process", "node"):
        if isinstance(plain.get(name), str):
            plain[name] = plain[name].removeprefix(":")
    return plain


_LOGGED = re.compile(r"(?:^|\s)(\d+|:nemesis)\s+:(invoke|ok|fail|info)(?=\s)(.*)", re.MULTILINE)


def _log(path: Path, text: str) -> Iterator[_Line]:
    for number, line in enumerate(text.split("\n"), 1):
        match = _LOGGED.search(line)
        if match is None:
            continue
        process, type_, rest = match.groups()
        try:
            forms = edn.loads(rest)
            (_, f), (_, value) = next(forms), next(forms)
        except (edn.EdnError, StopIteration):
            raise BrokenHistory(path, number, f"not an operation: {line[:80]}") from None
        error = rest.strip().split("\t")[2:]
        event = {"process": process, "type": type_, "f": f, "value": value, "error": "\t".join(error) or None}
        if process.isdecimal():
            event["process"] = int(process)
        if value == ":timed-out":
            event |= {"value": None, "error": "timed-out"}
        yield number, _fields(event)


# --- From events to a history --------------------------------------------------------------------------


class _Events:
    """Events as maps, which become a history step by step."""

    def __init__(self, path: Path, events: Iterable[_Line], warnings: list[str]) -> None:
        self.path = path
        self.warnings = warnings
        self.lines: list[int] = []
        self.events: list[dict[str, Any]] = []
        self.by_time = False
        for line, event in events:
            if not isinstance(event, dict):
                raise BrokenHistory(path, line, f"an event is a map, not {str(event)[:40]!r}")
            self.lines.append(line)
            self.events.append(event)

    def history(self, keyed: bool) -> History:
        self._check_types()
        self._time()
        self._name_processes()
        self._invoke()
        keyed = keyed or self._is_keyed()
        self._take_no(keyed)
        self._go_on()
        ops = [
            self._op(line, event, index, keyed)
            for index, (line, event) in enumerate(zip(self.lines, self.events, strict=True))
        ]
        return History(ops, source=self.path, warnings=self.warnings, lines=self.lines, by_time=self.by_time)

    def _check_types(self) -> None:
        for line, event in zip(self.lines, self.events, strict=True):
            type_ = event.get("type")
            if type_ not in TYPE_CODES:
                near = get_close_matches(str(type_), TYPE_CODES, 1)
                meant = f": {near[0]}?" if near else ""
                what = "it has no type" if type_ is None else f"its type is {type_!r}{meant}"
                raise BrokenHistory(self.path, line, f"not an event: {what} (invoke, ok, fail or info)")

    def _time(self) -> None:
        last_index = -1
        for line, event in zip(self.lines, self.events, strict=True):
            index = event.get("index", -1)
            if index != -1 and (not isinstance(index, int) or index <= last_index):
                why = f"index {index} follows index {last_index}: events must be in chronological order"
                raise BrokenHistory(self.path, line, why)
            last_index = max(index, last_index)
        times = [event.get("time") for event in self.events]
        last, untimed = 0, 0
        for event, time in zip(self.events, times, strict=True):
            if isinstance(time, int) and time >= 0:
                last = time
            else:
                untimed += 1
            event["time"] = last
        if untimed:
            self.warnings.append(
                f"{self.path}: {untimed} of {len(times)} events have no time; their order is that of the "
                f"lines"
            )
        self._sort(trusted=not untimed)

    def _sort(self, *, trusted: bool) -> None:
        """Into the order of their times, if they go back. `trusted`: all events have one."""
        time = np.array([event["time"] for event in self.events], np.int64)
        backward = int(np.count_nonzero(np.diff(time) < 0))
        if not backward:
            return
        names: dict[str, int] = {}
        process = np.array(
            [names.setdefault(edn.dumps(event.get("process")), len(names)) for event in self.events], np.int64
        )
        type_ = np.array([TYPE_CODES[event["type"]] for event in self.events], np.int8)
        order = by_time(time, process, type_).tolist() if trusted else []
        if order:
            self.by_time = True
            self.lines = [self.lines[at] for at in order]
            self.events = [self.events[at] for at in order]
            self.warnings.append(f"{self.path}: times go back at {backward} events; the times decide")
            return
        self._check_lines(process.tolist())
        for event in self.events:
            event["time"] = 0
        self.warnings.append(
            f"{self.path}: times go back, and some are missing, or a single process's own go back: they are "
            f"left out, and the order of the lines decides"
        )

    def _check_lines(self, processes: list[int]) -> None:
        """Raises BrokenHistory if an operation was over before another one by the lines, and after it by the
        times."""
        over = 0
        """The latest beginning of an operation that is over."""
        begun: dict[int, tuple[int, int]] = {}
        for line, event, process in zip(self.lines, self.events, processes, strict=True):
            if event["type"] == "invoke":
                begun[process] = event["time"], over
            elif process in begun:
                began, before = begun.pop(process)
                if event["time"] < before:
                    why = (
                        "the times and the order of the lines contradict each other here, and the times of "
                        "one process go back: sort the lines, or leave the times out"
                    )
                    raise BrokenHistory(self.path, line, why)
                over = max(over, began)

    def _name_processes(self) -> None:
        """A number for each client that has none."""
        processes = [event.get("process") for event in self.events]
        last = max([process for process in processes if type(process) is int], default=-1)
        clients = {
            edn.dumps(process)
            for process, event in zip(processes, self.events, strict=True)
            if type(process) is not int and process not in (None, NEMESIS) and event["type"] != "info"
        }
        if None in processes:
            self._pair_nameless(alone=last < 0 and not clients)
        numbers: dict[str, int] = {}
        for event in self.events:
            if type(event["process"]) is not int:
                name = edn.dumps(event["process"])
                event["process"] = (
                    numbers.setdefault(name, last + 1 + len(numbers)) if name in clients else NEMESIS
                )
        if numbers:
            named = ", ".join(f"{name} is {number}" for name, number in list(numbers.items())[:8])
            more = ", ..." if len(numbers) > 8 else ""
            self.warnings.append(f"{self.path}: processes have names; below, {named}{more}")

    def _pair_nameless(self, alone: bool) -> None:
        """Each operation is that of a process of its own, if none says whose it is."""
        begins = any(event["type"] == "invoke" for event in self.events)
        open_: dict[int, dict[str, Any]] = {}
        begun = 0
        for line, event in zip(self.lines, self.events, strict=True):
            if event.get("process") is not None:
                continue
            if not alone:
                why = "an event without a process, where others have one: it cannot be paired"
                raise BrokenHistory(self.path, line, why)
            if event["type"] == "invoke" or not begins:
                process, begun = begun, begun + 1
                open_[process] = event
            else:
                candidates = [process for process, one in open_.items() if _may_end(one, event)]
                if len(candidates) != 1:
                    count = len(candidates) or "no"
                    why = f"an event without a process, and {count} operations that it may end"
                    raise BrokenHistory(self.path, line, why)
                [process] = candidates
                del open_[process]
            event["process"] = process

    def _invoke(self) -> None:
        """Invocations, where there are none at all."""
        clients = [place for place, event in enumerate(self.events) if event["process"] != NEMESIS]
        if not clients or any(self.events[place]["type"] == "invoke" for place in clients):
            return
        after: dict[int, list[int]] = {}
        """By place of an event: whose invocations come behind it; -1: before all."""
        last: dict[int, int] = {}
        for place in clients:
            process = self.events[place]["process"]
            after.setdefault(last.get(process, -1), []).append(place)
            last[process] = place
        lines: list[int] = []
        events: list[dict[str, Any]] = []
        for place in range(-1, len(self.events)):
            if place >= 0:
                lines.append(self.lines[place])
                events.append(self.events[place])
            for begun in after.get(place, ()):
                event = self.events[begun]
                value = None if event.get("f") == "read" else event.get("value")
                time = self.events[place]["time"] if place >= 0 else 0
                lines.append(self.lines[begun])
                events.append(event | {"type": "invoke", "value": value, "time": time, "error": None})
        self.lines, self.events = lines, events
        self.warnings.append(
            f"{self.path}: no operation has a start time: each is assumed to start when its process's "
            "previous operation ended"
        )

    def _take_no(self, keyed: bool) -> None:
        """Rule 8."""
        asked: dict[int | str, Any] = {}
        doubted = 0
        for event in self.events:
            f, value = event.get("f"), event.get("value")
            if keyed and event.get("key") is None and isinstance(value, list) and len(value) == 2:
                value = value[1]
            if event["type"] == "invoke":
                asked[event["process"]] = value
            elif event["type"] == "ok" and value is False and asked.get(event["process"]) is not False:
                if f in _TRIES:
                    event["type"] = "fail"
                elif f in _DOUBTED:
                    event["type"] = "info"
                    doubted += 1
        if doubted:
            self.warnings.append(
                f"{self.path}: {doubted} writes ended as ok, and with false: whether they happened is unknown"
            )

    def _go_on(self) -> None:
        """A new number for each client that goes on after an operation of unknown outcome."""
        free = max([event["process"] for event in self.events if event["process"] != NEMESIS], default=-1) + 1
        now: dict[int, int] = {}
        """By process, its number, if it has another one."""
        ended: dict[int, bool] = {}
        """Whether its last operation ended as info."""
        renamed = 0
        for event in self.events:
            process = event["process"]
            if process == NEMESIS:
                continue
            if event["type"] == "invoke" and ended.get(process):
                now[process] = free + renamed
                renamed += 1
            ended[process] = event["type"] == "info"
            event["process"] = now.get(process, process)
        if renamed:
            self.warnings.append(
                f"{self.path}: processes continue after operations of unknown outcome ({renamed}), which may "
                f"still take effect: they get new process numbers, from {free} on"
            )

    def _is_keyed(self) -> bool:
        """Whether values can only be [key value] tuples."""
        clients = [event for event in self.events if event["process"] != NEMESIS]
        pairs = all(
            "key" not in event
            and isinstance(value := event.get("value"), list)
            and len(value) == 2
            and isinstance(value[0], int | str)
            for event in clients
        )
        reads = [event for event in clients if event["type"] == "invoke" and event.get("f") == "read"]
        if not pairs or not reads or any(event["value"][1] is not None for event in reads):
            return False
        self.warnings.append(f"{self.path}: all values are pairs: they are taken as [key value] (--keyed)")
        return True

    def _op(self, line: int, event: dict[str, Any], index: int, keyed: bool) -> Op:
        key, value = event.get("key"), event.get("value")
        if keyed and key is None and event["process"] != NEMESIS:
            if not isinstance(value, list) or len(value) != 2:
                raise BrokenHistory(self.path, line, f"not a [key value] tuple: {edn.dumps(value)}"[:120])
            key, value = value
        error = event.get("error", event.get("exception"))
        fields = {
            "index": index,
            "time": event["time"],
            "type": event["type"],
            "process": event["process"],
            "f": event.get("f") or "txn",
            "key": key if key is None or type(key) in (int, str) else edn.dumps(key),
            "value": _transaction(value),
            "error": error if error is None or isinstance(error, str) else edn.dumps(error),
            "node": event.get("node"),
            "version": event.get("version"),
        }
        try:
            return msgspec.convert(fields, Op)
        except msgspec.ValidationError as wrong:
            raise BrokenHistory(self.path, line, f"not an event: {wrong}") from wrong


def _may_end(invocation: dict[str, Any], completion: dict[str, Any]) -> bool:
    """Whether they are of one operation, for all that they say."""

    def asked(event: dict[str, Any]) -> Any:
        value = _transaction(event.get("value"))
        if event.get("f") == "read":
            return None
        if _is_transaction(value):
            return [[f, key, None if f in ("r", "read") else written] for f, key, written in value]
        return value

    return invocation.get("f") == completion.get("f") and asked(invocation) == asked(completion)


_MICRO = frozenset({"r", "w", "append", "read", "write"})


def _is_transaction(value: Any) -> bool:
    """Whether it is [[f key value] ...]."""
    return isinstance(value, list) and all(
        isinstance(micro, list) and len(micro) == 3 and micro[0] in _MICRO for micro in value
    )


def _transaction(value: Any) -> Any:
    """The value, with the functions of a transaction as JSON has them, and nothing where a read says
    nothing."""
    if value.__class__ is not list or not value:
        return value
    micros = []
    for micro in value:
        if not isinstance(micro, list) or not 2 <= len(micro) <= 3 or not isinstance(micro[0], str):
            return value
        f = micro[0].removeprefix(":")
        if f not in _MICRO or (len(micro) == 2 and f[0] != "r"):
            return value
        micros.append([f, micro[1], micro[2] if len(micro) == 3 else None])
    return micros


def _answers_no(history: History) -> bool:
    """Whether a client's `ok` may mean that nothing happened: our own ones do not say it like that."""
    operations = history.operations
    answers = np.array([f in _TRIES | _DOUBTED for f in history.fs] or [False])[operations.f]
    ended = operations.complete[answers & (operations.outcome == OK)]
    told = ended[history.values.kind[ended] == OTHER] if len(ended) else ended
    return any(value is False for value in history.values_at(told))


def _completed(history: History) -> History:
    """The history with written values in their invocations, where only completions have them."""
    operations, values = history.operations, history.values
    writes = np.array([f in _WRITES for f in history.fs] or [False])[operations.f] & (
        operations.outcome == OK
    )
    begun, ended = operations.invoke[writes], operations.complete[writes]
    silent = (values.kind[begun] == PLAIN) & (values.first[begun] == NOTHING)
    silent &= (values.kind[ended] != PLAIN) | (values.first[ended] != NOTHING)
    if not silent.any():
        return history
    ops = list(history.ops)
    for invoke, complete in zip(begun[silent].tolist(), ended[silent].tolist(), strict=True):
        if not isinstance(ops[complete].value, bool):
            ops[invoke] = msgspec.structs.replace(ops[invoke], value=ops[complete].value)
    return History(
        ops,
        source=history.source,
        warnings=history.warnings,
        lines=history.lines,
        by_time=history.by_time,
    )


# --- From a history to text ----------------------------------------------------------------------------


def write_edn(history: History, path: str | Path) -> None:
    """The history as Jepsen's `history.edn`: one map a line; keyed operations' values become [key value]."""
    with Path(path).open("w", encoding="utf-8") as file:
        for op in history.ops:
            fields = " ".join(f":{name} {edn.dumps(value)}," for name, value in _jepsen(op).items())
            file.write(f"{{{fields[:-1]}}}\n")


WRITERS: Mapping[str, Callable[[History, Path], None]] = {".edn": write_edn, ".json": write_json}
"""What writes a file, by the ending of its name."""


def _jepsen(op: Op) -> dict[str, Any]:
    value = op.value
    if value and _is_transaction(value):
        value = [[f":{f}", *rest] for f, *rest in value]
    elif op.f == "transfer" and isinstance(value, dict):
        value = {f":{name}": part for name, part in value.items()}
    event: dict[str, Any] = {
        "type": f":{op.type}",
        "f": f":{op.f}",
        "value": value if op.key is None else [op.key, value],
        "process": f":{NEMESIS}" if op.process == NEMESIS else op.process,
        "time": op.time,
        "index": op.index,
    }
    if op.error is not None:
        event["error"] = op.error
    if op.node is not None:
        event["node"] = op.node
    return event
