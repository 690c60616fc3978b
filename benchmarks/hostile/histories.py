"""Coverage-guided fuzzing of the history and EDN readers, with Atheris (libFuzzer).

    python -m benchmarks.hostile.histories [--seconds=60] [--seed=1] [--corpus=DIRECTORY]

A reader may refuse any input with BrokenHistory, LimitExceeded or EdnError. These are findings, and make the
exit code 1: any other exception, an input that takes over a second of processor time, an error that names a
line outside the file, and a history or an EDN value that changes when it is written and read again.
`--corpus` keeps the findings, and the inputs that reached new code.
"""

from __future__ import annotations

import argparse
import gzip
import hashlib
import os
import re
import signal
import sys
import tempfile
import time
import traceback
from pathlib import Path
from random import Random

try:
    import atheris
except ImportError:
    sys.exit("fuzzing needs Atheris: pip install atheris")

with atheris.instrument_imports(include=["splitbrain"]):
    from splitbrain.harness.history import BrokenHistory, edn, formats

from splitbrain.harness.limits import LimitExceeded

SLOW_SECONDS = 1.0
HUNG_SECONDS = 20.0
INPUT_BYTES_MAX = 4096

_TESTS = Path(__file__).parents[2] / "tests"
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
    *b'null nil true false -1 0 1 1.5 1e308 1e999 ##NaN [] {} #{} "" "1" [1,2] [1,2,3] ["k",null]'.split(),
    *b'[["r",1]] [[[1],2,3]] {"a":[]} {[1],2} "2026-01-31T12:00Z" "\\ud800" \\ " # ; // /* , :'.split(),
    *(str(number).encode() for number in (2**63 - 1, 2**63, -(2**63), 10**400, 10**1001)),
    b"[" * 97 + b"]" * 97,
    b"\n",
]
_PIECE = re.compile(rb'"[^"\n]*"|[\w.+-]+|\[[^\[\]]*\]')
_OPTIONS = (
    formats.ReadOptions(),
    formats.ReadOptions(model_functions=("read", "write", "cas")),
    formats.ReadOptions(keyed=True, model_functions=("get", "put", "append")),
    formats.ReadOptions(fields={"time": ["index"]}, ignored=["value"], functions={"1": "read"}),
)


def exercise(data: bytes, directory: Path) -> None:
    """Give the input to both readers. Any exception is a finding."""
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
    path, exported = directory / "history", directory / "exported.edn"
    path.write_bytes(data)
    try:
        history = formats.read_with(path, _OPTIONS[len(data) % len(_OPTIONS)])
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


class Campaign:
    """Runs until its time is over, and then ends the process: libFuzzer never returns."""

    def __init__(self, seconds: float, seed: int, directory: Path) -> None:
        self._deadline = time.monotonic() + seconds
        self._seed = seed
        self._random = Random(seed)
        self._directory = directory
        self._findings: dict[str, bytes] = {}
        self._inputs = 0

    def run(self) -> None:
        corpus = self._directory / "histories"
        corpus.mkdir(parents=True, exist_ok=True)
        files = [*_TESTS.glob("histories/*"), *_TESTS.glob("harness/history/inputs/*")]
        seeds = [*_SEEDS, *(file.read_bytes()[:INPUT_BYTES_MAX] for file in files)]
        for seed in [*seeds, gzip.compress(seeds[0]), seeds[0].decode().encode("utf-16")]:
            (corpus / hashlib.sha1(seed).hexdigest()).write_bytes(seed)
        with (self._directory / "histories.log").open("w") as log:
            os.dup2(log.fileno(), 2)
        signal.signal(signal.SIGVTALRM, _hung)
        flags = [f"-seed={self._seed}", f"-max_len={INPUT_BYTES_MAX}", "-rss_limit_mb=1024", "-reload=0"]
        flags += [f"-artifact_prefix={corpus}-", str(corpus)]
        atheris.Setup(["histories", *flags], self._send, custom_mutator=self._mutate)
        atheris.Fuzz()

    def _mutate(self, data: bytes, size_max: int, seed: int) -> bytes:
        """Replace a word or a value, once or everywhere. Most byte mutations do not get past the parser."""
        random = self._random
        pieces = list(_PIECE.finditer(data))
        if not pieces or random.random() < 0.25:
            return bytes(atheris.Mutate(data, size_max))
        piece, word = random.choice(pieces), random.choice(_WORDS)
        if piece[0].startswith(b'"') and word.isalpha() and word not in (b"null", b"true", b"false"):
            word = b'"%s"' % word
        if random.random() < 0.3:
            return data.replace(piece[0], word)[:size_max]
        return (data[: piece.start()] + word + data[piece.end() :])[:size_max]

    def _send(self, data: bytes) -> None:
        self._inputs += 1
        signal.setitimer(signal.ITIMER_VIRTUAL, HUNG_SECONDS)
        began = time.thread_time()
        try:
            exercise(data, self._directory)
            seconds = time.thread_time() - began
            assert seconds < SLOW_SECONDS, f"one input took {seconds:.1f} s"
        except Exception as error:
            frames = traceback.extract_tb(error.__traceback__)
            frame = ([one for one in frames if "/harness/" in one.filename] or frames)[-1]
            place = f"{type(error).__name__} in {Path(frame.filename).name}:{frame.lineno}"
            if place not in self._findings:
                self._findings[place] = data
                (self._directory / f"histories-finding-{len(self._findings)}").write_bytes(data)
                print(f"{place}: {str(error)[:150]}\n    after {data[:400]!r}", flush=True)
        if time.monotonic() > self._deadline:
            summary = "there are findings" if self._findings else "no findings"
            print(f"histories: {self._inputs:,} inputs, {time.process_time():.0f} s: {summary}", flush=True)
            os._exit(bool(self._findings))


def _hung(number: int, frame: object) -> None:
    raise AssertionError(f"no progress in {HUNG_SECONDS:.0f} s of processor time")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seconds", type=float, default=60.0)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--corpus", type=Path)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        child = os.fork()
        if child == 0:
            Campaign(options.seconds, options.seed, options.corpus or Path(temporary)).run()
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if code not in (0, 1):
        print(f"the fuzzer ended with code {code}: see histories.log in --corpus")
    return int(code != 0)


if __name__ == "__main__":
    sys.exit(main())
