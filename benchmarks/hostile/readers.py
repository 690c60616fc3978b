"""Coverage-guided fuzzing of the file readers, with Atheris (libFuzzer).

    python -m benchmarks.hostile.readers [--seconds=60] [--seed=1] [--only=plan,edn] [--corpus=DIRECTORY]

The readers run one after the other, and share `--seconds` of processor time equally. These are findings, and
make the exit code 1: an exception other than the reader's own refusal, a slow input, and an attempt to start
a process or to use the network, which is blocked. `--corpus` keeps the findings, and the inputs that reached
new code.
"""

from __future__ import annotations

import argparse
import hashlib
import importlib
import multiprocessing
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

from .reader import Reader

READERS = {"history": "histories", "edn": "histories", "plan": "runs", "scenario": "runs", "hosts": "hosts"}
"""The module of each reader, which defines it under its name in upper case."""

HUNG_SECONDS = 30.0
INPUT_BYTES_MAX = 4096

_PIECE = re.compile(rb'"[^"\n]*"|[\w.+-]+|\[[^\[\]]*\]')
_BLOCKED_EVENTS = frozenset(
    {
        *("subprocess.Popen", "os.system", "os.exec", "os.fork", "os.forkpty", "os.posix_spawn"),
        *("socket.connect", "socket.sendto", "socket.sendmsg", "socket.getaddrinfo", "socket.gethostbyname"),
    }
)


class Finding(BaseException):
    """Raised into a reader from outside. It is no Exception, so that the reader cannot handle it."""


class Campaign:
    """Fuzzes one reader. It needs a process of its own, because libFuzzer never returns."""

    def __init__(self, name: str, seconds: float, seed: int, directory: Path) -> None:
        self._name, self._seconds, self._seed, self._directory = name, seconds, seed, directory
        self._random = Random(seed)
        self._findings: set[str] = set()
        self._inputs = 0
        self._began = 0.0
        # Numba compiles the bytecode of the checkers, and cannot compile the instrumentation.
        with atheris.instrument_imports(include=["splitbrain", "yaml"], exclude=["splitbrain.checkers"]):
            module = importlib.import_module(f"{__package__}.{READERS[name]}")
            self._reader: Reader = getattr(module, name.upper())
            self._reader.prepare()

    def run(self) -> None:
        corpus = self._directory / self._name
        corpus.mkdir(parents=True, exist_ok=True)
        for seed in self._reader.seeds():
            (corpus / hashlib.sha1(seed).hexdigest()).write_bytes(seed[:INPUT_BYTES_MAX])
        signal.signal(signal.SIGVTALRM, _hung)
        sys.addaudithook(_block)
        flags = [f"-seed={self._seed}", f"-max_len={INPUT_BYTES_MAX}", "-rss_limit_mb=1024", "-reload=0"]
        flags += [f"-artifact_prefix={corpus}-", str(corpus)]
        atheris.Setup([self._name, *flags], self._send, custom_mutator=self._mutate)
        self._began = time.process_time()
        atheris.Fuzz()

    def _mutate(self, data: bytes, size_max: int, seed: int) -> bytes:
        """Replace a word or a value, once or everywhere. Most byte mutations do not get past the parser."""
        random = self._random
        pieces = list(_PIECE.finditer(data))
        if not pieces or random.random() < 0.25:
            return bytes(atheris.Mutate(data, size_max))
        piece, word = random.choice(pieces), random.choice(self._reader.words)
        if piece[0].startswith(b'"') and word[:1].isalpha() and word not in (b"null", b"true", b"false"):
            word = b'"%s"' % word
        if random.random() < 0.3:
            return data.replace(piece[0], word)[:size_max]
        return (data[: piece.start()] + word + data[piece.end() :])[:size_max]

    def _send(self, data: bytes) -> None:
        self._inputs += 1
        try:
            # The first input that reaches a module pays for its import, so a slow input gets a second try.
            if self._time(data) > self._reader.slow_seconds:
                seconds = self._time(data)
                assert seconds < self._reader.slow_seconds, f"one input took {seconds:.1f} s"
        except (Exception, Finding) as error:
            self._record(error, data)
        if (spent := time.process_time() - self._began) > self._seconds:
            found = len(self._findings)
            print(
                f"{self._name:<9}{self._inputs:>11,} executions {spent:>6.0f} s {found:>3} findings",
                flush=True,
            )
            os._exit(bool(found))

    def _time(self, data: bytes) -> float:
        signal.setitimer(signal.ITIMER_VIRTUAL, HUNG_SECONDS)
        began = time.thread_time()
        self._reader.exercise(data)
        return time.thread_time() - began

    def _record(self, error: BaseException, data: bytes) -> None:
        frames = traceback.extract_tb(error.__traceback__)
        frame = ([one for one in frames if "/harness/" in one.filename] or frames)[-1]
        place = f"{type(error).__name__} in {Path(frame.filename).name}:{frame.lineno}"
        if place not in self._findings:
            self._findings.add(place)
            (self._directory / f"{self._name}-finding-{len(self._findings)}").write_bytes(data)
            traceback.print_exception(error)
            print(f"{self._name}: {place}: {str(error)[:150]!a}\n    after {data[:400]!r}", flush=True)


def _hung(number: int, frame: object) -> None:
    raise Finding(f"no progress in {HUNG_SECONDS:.0f} s of processor time")


def _block(event: str, arguments: tuple[object, ...]) -> None:
    if event in _BLOCKED_EVENTS:
        raise Finding(f"reading an input led to {event}")


def fuzz(name: str, seconds: float, seed: int, directory: Path) -> bool:
    """Return whether the reader had no findings."""

    def run() -> None:
        with (directory / f"{name}.log").open("w") as log:
            os.dup2(log.fileno(), 2)
        os.chdir(scratch)
        Campaign(name, seconds, seed, directory).run()

    with tempfile.TemporaryDirectory() as scratch:
        process = multiprocessing.get_context("fork").Process(target=run)
        process.start()
        process.join()
    if process.exitcode:
        print(f"    {name} failed with exit code {process.exitcode}: see {name}.log in --corpus", flush=True)
    return process.exitcode == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seconds", type=float, default=60.0, help="of processor time, for all readers")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only", default=",".join(READERS), help="default: %(default)s")
    parser.add_argument("--corpus", type=Path)
    given = parser.parse_args()
    names = given.only.split(",")
    if not READERS.keys() >= set(names):
        parser.error(f"--only takes {', '.join(READERS)}")
    with tempfile.TemporaryDirectory() as temporary:
        directory = (given.corpus or Path(temporary)).resolve()
        directory.mkdir(parents=True, exist_ok=True)
        clean = [fuzz(name, given.seconds / len(names), given.seed, directory) for name in names]
    print("no findings" if all(clean) else "there are findings")
    return 0 if all(clean) else 1


if __name__ == "__main__":
    sys.exit(main())
