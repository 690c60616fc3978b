"""Histories that came from outside, and were judged wrongly once: `splitbrain check` and `elle-py` say what
is right, in words that do not mislead."""

from __future__ import annotations

from pathlib import Path

import pytest

from splitbrain.checkers.elle.cli import main as elle_py
from splitbrain.harness import cli
from splitbrain.harness.support.kernels.timing import COMPILING_MESSAGE

SPLITBRAIN, ELLE = "splitbrain check --model=", "elle-py -m "


def transactions(text: str) -> str:
    """One transaction after the other, in EDN: "0 [:r :x 1]"; with a + the next one begins meanwhile."""
    lines: list[str] = []
    open_: list[str] = []
    for part in text.split(";"):
        process, _, done = part.strip().partition(" ")
        meanwhile = process.endswith("+")
        begun = f"{{:process {process.strip('+')}, :type :invoke, :f :txn, :value nil}}"
        lines.append(begun)
        open_.append(f"{{:process {process.strip('+')}, :type :ok, :f :txn, :value [{done}]}}")
        if not meanwhile:
            lines += open_
            open_.clear()
    return "\n".join(lines)


LOST = transactions("0+ [:r :x 0] [:w :x 1]; 1 [:r :x 0] [:w :x 2]; 0 [:r :x 1]")
STALE = transactions("1 [:r :x 0]; 0 [:w :x 1]; 1 [:r :x 0]")
BEGAN_WITH_0 = transactions("0 [:r :x 0] [:w :x 1]; 0 [:r :x 1]")
FAILED_LATER = transactions("1 [:r :x 0]; 2 [:w :x 0]; 0 [:w :x 1]").replace(
    ":process 2, :type :ok", ":process 2, :type :fail"
)
JOINED = "\n".join(
    f"{{:time {time}, :process {who}, :type {type_}, :f :txn, :value {value}}}"
    for time, who, type_, value in (
        (0, 0, ":invoke", "[[:append :x 1]]"),
        (1, 0, ":ok", "[[:append :x 1]]"),
        (8, 0, ":invoke", "[[:append :x 2]]"),
        (9, 0, ":ok", "[[:append :x 2]]"),
        (2, 1, ":invoke", "[[:r :x nil]]"),
        (3, 1, ":ok", "[[:r :x [1]]]"),
    )
)
"""Logs of two clients, end to end."""
CROSSED = transactions(
    "0+ [:append :x 1] [:append :y 1]; 1 [:append :x 2] [:append :y 2];2 [:r :x [1 2]] [:r :y [2 1]]"
)
KEYS = transactions('0 [:append :x 1]; 0 [:r "x" []]; 0 [:r :x [1]]')
TWICE = transactions("0 [:append :x 1]; 1 [:append :x 1]")


def timed(*operations: tuple[int, str, str, str, int, int]) -> str:
    """Operations in EDN, one after the other: process, function, argument, result, and when they began and
    ended."""
    return "".join(
        f"{{:process {process} :type {type_} :f {f} :value {value} :time {time}}}\n"
        for process, f, argument, result, began, ended in operations
        for type_, value, time in ((":invoke", argument, began), (":ok", result, ended))
    )


COARSE = timed(
    (0, ":write", "1", "1", 5, 5),
    (1, ":read", "nil", "nil", 4, 4),
    (1, ":read", "nil", "nil", 5, 5),
    (1, ":read", "nil", "nil", 5, 5),
)
"""Logs end to end, by a clock that hardly moves: the write may have come last."""
COARSER = timed(
    (0, ":write", "1", "1", 4, 5),
    (0, ":read", "nil", "1", 5, 6),
    (1, ":read", "nil", "nil", 4, 5),
    (1, ":read", "nil", "nil", 5, 6),
)
"""Both end and go on at 5: the write may have been over after the second read of nothing had begun."""


ANSWERED_NO = timed(
    (0, ":write", "1", "1", 0, 1), (0, ":cas", "[1 2]", "false", 2, 3), (0, ":read", "nil", "1", 4, 5)
)
"""The client says of a cas whether it was done."""
ANSWERED_NO_IN_JSON = (
    "0 invoke write 1",
    "0 ok write 1",
    "0 invoke cas [3, 2]",
    "0 ok cas false",
)
WRITTEN_NO = timed(
    (0, ":write", "1", "false", 0, 1), (0, ":read", "nil", "nil", 2, 3), (0, ":read", "nil", "1", 4, 5)
)
"""It may mean that the write was refused, or that there was no value before."""
TAKEN = timed((0, ":acquire", "nil", "true", 0, 1), (1, ":acquire", "nil", "false", 2, 3))
ONE_KEY = timed((0, ":txn", '[[:read "x" nil]]', '[[:read "x" 1]]', 0, 1))


def balances(*reads: str) -> str:
    """Reads of a bank, one after the other."""
    return timed(*((0, ":read", "nil", seen, 2 * at, 2 * at + 1) for at, seen in enumerate(reads)))


def added(read: str) -> str:
    """A counter's 0.1 and 0.2, and what was read then."""
    return timed(
        (0, ":add", "0.1", "0.1", 0, 1), (0, ":add", "0.2", "0.2", 2, 3), (0, ":read", "nil", read, 4, 5)
    )


OPPOSITE = COARSER + timed(
    (1, ":write", "2", "2", 14, 15),
    (1, ":read", "nil", "2", 15, 16),
    (0, ":read", "nil", "1", 14, 15),
    (0, ":read", "nil", "1", 15, 16),
)
"""At 5 one client was first, at 15 the other."""
OVER = COARSER + timed((1, ":read", "nil", "nil", 7, 8))
"""Whatever was first at 5: the last read is stale."""
COARSE_LISTS = timed(
    (0, ":txn", "[[:append :x 1]]", "[[:append :x 1]]", 4, 5),
    (0, ":txn", "[[:r :x nil]]", "[[:r :x [1]]]", 5, 6),
    (1, ":txn", "[[:r :x nil]]", "[[:r :x []]]", 4, 5),
    (1, ":txn", "[[:r :x nil]]", "[[:r :x []]]", 5, 6),
)
OVER_LISTS = COARSE_LISTS + timed((1, ":txn", "[[:r :x nil]]", "[[:r :x []]]", 7, 8))


def json_lines(*events: str) -> str:
    """Events as JSON lines of others, which have a time and an index, as ours do: "0 ok read [...]"."""
    return "".join(
        f'{{"process": {process}, "type": "{type_}", "f": "{f}", "value": {value}, '
        f'"time": {at}, "index": {at}}}\n'
        for at, event in enumerate(events)
        for process, type_, f, value in [event.split(" ", 3)]
    )


TUPLES = json_lines(
    '0 invoke write ["x", 1]', '0 ok write ["x", 1]', '0 invoke read ["y", null]', '0 ok read ["y", null]'
)
GOES_ON = json_lines("0 invoke write 1", "0 info write 1", "0 invoke read null", "0 ok read 1")


def register(written: str, read: str, process: str = "0", began: str = "") -> str:
    """A write and a read, one after the other, in EDN."""
    return (
        f"{{:process {process} :type :invoke :f :write :value {began or written}}}\n"
        f"{{:process {process} :type :ok :f :write :value {written}}}\n"
        f"{{:process {process} :type :invoke :f :read}}\n"
        f"{{:process {process} :type :ok :f :read :value {read}}}\n"
    )


@pytest.mark.parametrize(
    ("command", "history", "told"),
    [
        (f"{ELLE}rw-register", LOST, "false\n{}: Not strict-serializable: lost-update"),
        (f"{ELLE}rw-register -c serializable", STALE, "true"),
        (f"{ELLE}rw-register", STALE, "false"),
        (f"{ELLE}rw-register", BEGAN_WITH_0, "true"),
        (f"{ELLE}rw-register", FAILED_LATER, "true"),
        (
            f"{SPLITBRAIN}rw-register",
            STALE,
            "strong-snapshot-isolation.\n  G-single-item-realtime: T1: process 0",
        ),
        (f"{ELLE}list-append", KEYS, "true"),
        (f"{ELLE}list-append", JOINED, "true"),
        (
            f"{ELLE}list-append -c read-uncommitted",
            CROSSED,
            "false\n{}: Not read-uncommitted: G0 among 3 transactions.\n",
        ),
        (f"{ELLE}list-append", TWICE, "elle-py: {}:3: 1 is written to key x here and on line 1"),
        (
            f"{SPLITBRAIN}multi-register --initial=nil",
            timed((0, ":txn", '[[:read "x" nil]]', '[[:read "x" 1]]', 0, 1)),
            "{}: invalid",
        ),
        (f"{SPLITBRAIN}register", TUPLES, "{}: valid"),
        (f"{SPLITBRAIN}register", GOES_ON, "{}: valid"),
        (f"{SPLITBRAIN}register", COARSE, "{}: valid"),
        (f"{SPLITBRAIN}register", COARSER, "{}: valid"),
        (f"{SPLITBRAIN}register", OPPOSITE, "{}: unknown: Not decided: the clocks were too coarse"),
        (f"{SPLITBRAIN}register", OVER, "{}: invalid: Not linearizable"),
        *(
            (f"{command}list-append", history, f"{{}}{verdict}")
            for command, verdicts in (
                (SPLITBRAIN, (": valid", ": invalid")),
                (ELLE, (" \t true", " \t false")),
            )
            for history, verdict in zip((COARSE_LISTS, OVER_LISTS), verdicts, strict=True)
        ),
        (
            f"{SPLITBRAIN}set-final",
            timed((0, ":add", "1", "1", 0, 1), (0, ":read", "nil", "[1.0]", 2, 3)),
            "{}: valid",
        ),
        (f"{SPLITBRAIN}register", register("5", "5", began="nil"), "valid"),
        (f"{SPLITBRAIN}register", register("#{1 2}", "#{2 1}"), "valid"),
        (f"{SPLITBRAIN}register", register("[1 2]", "[2 1]"), "invalid"),
        (f"{SPLITBRAIN}register", register("#{1 2}", "[1 2]"), "no client wrote [1, 2], only #{{1, 2}}"),
        (f"{SPLITBRAIN}register", register("#{}", "[]"), "invalid"),
        (f"{SPLITBRAIN}register", register("{1 2}", '{"1" 2}'), "invalid"),
        (f"{SPLITBRAIN}cas-register", ANSWERED_NO, "Wrong mismatch"),
        (f"{SPLITBRAIN}cas-register", ANSWERED_NO.replace("[1 2]", "[3 2]"), "{}: valid"),
        (f"{SPLITBRAIN}cas-register", ANSWERED_NO.replace("false", "true"), "{}: invalid"),
        (f"{SPLITBRAIN}cas-register", json_lines(*ANSWERED_NO_IN_JSON), "{}: valid"),
        (f"{SPLITBRAIN}register", WRITTEN_NO, "{}: valid"),
        (f"{SPLITBRAIN}mutex", TAKEN, "{}: valid"),
        (f"{SPLITBRAIN}bank", balances("{0 0.1 1 0.2}", "{0 0.3 1 0.0}"), "{}: valid"),
        (f"{SPLITBRAIN}bank:0.3", balances("{0 0.1 1 0.2}"), "{}: valid: bank: The only read sums to 0.3."),
        (f"{SPLITBRAIN}bank", balances("{0 0.1 1 0.2}", "{0 0.2 1 0.0}"), "{}: invalid"),
        (f"{SPLITBRAIN}bank", balances("{0 0.1 1 0.2}", "{0 0.30000000000000004 1 0.0}"), "{}: unknown"),
        *(
            (f"{SPLITBRAIN}{counter}", added(read), f"{{}}: {verdict}")
            for counter in ("counter", "counter-bounds")
            for read, verdict in (("0.3", "valid"), ("0.2", "invalid"), ("0.30000000000000004", "unknown"))
        ),
        (f"{SPLITBRAIN}multi-register --initial={{:x,0}}", ONE_KEY, "there is no key :x, only x"),
        (f'{SPLITBRAIN}multi-register --initial={{"x":1}}', ONE_KEY, "{}: valid"),
        (f'{SPLITBRAIN}register --initial={{"1":3}}', timed((0, ":read", "[1 nil]", "[1 3]", 0, 1)), "valid"),
        (f"{ELLE}rw-register --initial={{:y,0}}", transactions("0 [:r :x 1]"), "there is no key y"),
        (
            f"{SPLITBRAIN}set-full",
            timed((0, ":add", "1", "1", 0, 1), (0, ":read", "nil", "1", 2, 3)),
            "Not judged: {}:4: a set is read as the list of its elements, not as 1.",
        ),
        (
            f"{SPLITBRAIN}unique-ids",
            timed(*((0, ":generate", "nil", "nil", at, at + 1) for at in (0, 2))),
            "0 identifiers were handed out",
        ),
        (f"{SPLITBRAIN}register", register("1", "1", process='"w1"'), "valid"),
        (f"{SPLITBRAIN}register", register("[:a]", "[:b]"), "invalid: Not linearizable: Read from nowhere"),
        (f"{SPLITBRAIN}register", register("[:a]", "[:b]"), "no client wrote [:b]"),
        (f"{SPLITBRAIN}register", register(":a", '"a"'), "a string is not a keyword"),
        (
            f"{SPLITBRAIN}register",
            register("1", '"1"'),
            'no client wrote "1", only 1 (a string is not a number)',
        ),
    ],
)
def test_a_history_is_judged_by_what_its_makers_meant(
    capsys: pytest.CaptureFixture[str], tmp_path: Path, command: str, history: str, told: str
) -> None:
    file = tmp_path / "history.edn"
    file.write_text(history)
    if command.startswith(ELLE):
        elle_py(["-m", *command.removeprefix(ELLE).split(), str(file)])
    else:
        cli.main(["check", *f"--model={command.removeprefix(SPLITBRAIN)}".split(), str(file)])
    said = capsys.readouterr()
    lines = (said.out + said.err).splitlines(keepends=True)
    assert told.format(file) in "".join(line for line in lines if COMPILING_MESSAGE not in line)
