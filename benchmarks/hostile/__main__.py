"""Coverage-guided fuzzing of a whole proconsul server, with Atheris (libFuzzer).

    python -m benchmarks.hostile [--inputs=100000] [--seed=1] [--only=http,dns] [--corpus=FOLDER]

The server may refuse any input. These are findings, and make the exit code 1: an exception that it does not
handle, an input that takes more than a second of processor time, memory growth, and a failed audit
(`targets.Target.audit`). `--corpus` keeps the findings, and the inputs that reached new code.

Raft trusts its peers. A server stops on purpose when a well-formed Raft message proves that safety is broken,
such as a second leader in one term, or when it cannot read what its leader has committed. The target `raft`
forges such messages, and counts these stops separately.
"""

from __future__ import annotations

import argparse
import gc
import hashlib
import logging
import multiprocessing
import os
import random
import re
import signal
import sys
import tempfile
import time
import traceback
from pathlib import Path

try:
    import atheris
except ImportError:
    sys.exit("fuzzing needs Atheris: pip install atheris")

with atheris.instrument_imports(include=["splitbrain"]):
    import splitbrain.impl.dns.answers
    import splitbrain.impl.program  # noqa: F401

from splitbrain.impl.raft import InvariantViolation
from splitbrain.impl.state import StateError

from .mutation import Mutator
from .targets import TARGETS

SLOW_SECONDS = 1.0
HUNG_SECONDS = 20.0
GROWTH_BLOCKS_MAX = 200_000
"""The allowed growth in allocated blocks after the first tenth of the inputs. It lets bounded caches fill."""
MEMORY_MB_MAX = 1024
INPUT_BYTES_MAX = 4096


class Campaign:
    """Fuzzes one target. It needs a process of its own, because libFuzzer never returns."""

    def __init__(self, name: str, inputs: int, seed: int, folder: Path) -> None:
        self._name, self._inputs, self._seed, self._folder = name, inputs, seed, folder
        self._target = TARGETS[name]
        self._chance = random.Random(seed)
        self._mutator = Mutator(self._chance, lambda data: atheris.Mutate(data, len(data) + 32))
        self._sandbox = self._target.start()
        self._log = folder / f"{name}.log"
        self._findings: dict[str, str] = {}
        self._sent = 0
        self._stops = 0
        self._slowest = 0.0
        self._blocks = 0

    def run(self) -> None:
        corpus = self._folder / self._name
        corpus.mkdir(parents=True, exist_ok=True)
        for seed in self._target.seeds():
            (corpus / hashlib.sha1(seed).hexdigest()).write_bytes(seed)
        with self._log.open("w") as log:
            os.dup2(log.fileno(), 2)
        signal.signal(signal.SIGVTALRM, _hung)
        gc.freeze()
        flags = [f"-seed={self._seed}", f"-max_len={INPUT_BYTES_MAX}", f"-rss_limit_mb={MEMORY_MB_MAX}"]
        flags += ["-reload=0", f"-artifact_prefix={corpus}-", str(corpus)]
        atheris.Setup([self._name, *flags], self._send, custom_mutator=self._mutate)
        atheris.Fuzz()

    def _mutate(self, data: bytes, size_max: int, seed: int) -> bytes:
        if self._target.mutate is None or self._chance.random() < 0.3:
            return self._mutator.flip(data)[:size_max]
        return self._target.mutate(self._mutator, data)[:size_max]

    def _send(self, data: bytes) -> None:
        target = self._target
        self._sent += 1
        try:
            began = time.thread_time()
            target.send(self._sandbox, data)
            if self._sent % 100 == 1:
                signal.setitimer(signal.ITIMER_VIRTUAL, HUNG_SECONDS)
                self._sandbox.advance(0.2)
            seconds = time.thread_time() - began
            self._slowest = max(self._slowest, seconds)
            assert seconds < SLOW_SECONDS, f"one input took {seconds:.1f} s"
            if self._sent == self._inputs:
                self._blocks = _blocks() - self._blocks
            elif self._sent == self._inputs // 10:
                self._blocks = _blocks()
            if self._sent % (target.lifetime or self._inputs) == 0:
                target.audit(self._sandbox)
                self._sandbox = target.start()
        except Exception as error:
            if self._name == "raft" and isinstance(error, InvariantViolation | StateError):
                self._stops += 1
            else:
                self._record(error, data)
            self._sandbox.stop()
            self._sandbox = target.start()
        if self._sent == self._inputs:
            self._report()
            os._exit(bool(self._findings))

    def _record(self, error: Exception, data: bytes) -> None:
        frames = traceback.extract_tb(error.__traceback__)
        frame = ([one for one in frames if "/impl/" in one.filename] or frames)[-1]
        place = f"{type(error).__name__} in {frame.filename.rpartition('/impl/')[2]}:{frame.lineno}"
        if place not in self._findings:
            self._findings[place] = f"{str(error)[:150]}\n        after {data[:400]!r}"
            (self._folder / f"{self._name}-finding-{len(self._findings)}").write_bytes(data)
            traceback.print_exception(error)

    def _report(self) -> None:
        if self._blocks > GROWTH_BLOCKS_MAX:
            self._findings["growth"] = f"{self._blocks:,} blocks of memory"
        edges = ["?", *re.findall(r"cov: (\d+)", self._log.read_text(errors="replace"))][-1]
        print(
            f"{self._name:<15}{self._sent:>10,} inputs {time.process_time():>5.0f} s {edges:>6} edges   "
            f"slowest {self._slowest * 1000:>4.0f} ms   memory {self._blocks:>+8,} blocks",
            *(
                [f"    {self._stops:,} deliberate stops after messages of a forged leader"]
                if self._stops
                else []
            ),
            *(f"    {place}: {text}" for place, text in self._findings.items()),
            sep="\n",
            flush=True,
        )


def _blocks() -> int:
    gc.collect()
    return sys.getallocatedblocks()


def _hung(number: int, frame: object) -> None:
    raise AssertionError(f"no progress in {HUNG_SECONDS:.0f} s of processor time")


def fuzz(name: str, inputs: int, seed: int, folder: Path) -> bool:
    """Fuzz one target in a child process, and return whether it had no findings."""
    process = multiprocessing.get_context("fork").Process(
        target=lambda: Campaign(name, inputs, seed, folder).run()
    )
    process.start()
    process.join()
    if process.exitcode:
        print(f"    {name} failed with exit code {process.exitcode}: see {name}.log in --corpus", flush=True)
    return process.exitcode == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--inputs", type=int, default=100_000, help="for all targets together")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only", default=",".join(TARGETS), help="default: %(default)s")
    parser.add_argument("--corpus", type=Path)
    given = parser.parse_args()
    names = given.only.split(",")
    if not TARGETS.keys() >= set(names):
        parser.error(f"--only takes {', '.join(TARGETS)}")
    logging.disable(logging.WARNING)
    unit = given.inputs / sum(TARGETS[name].share for name in names)
    with tempfile.TemporaryDirectory() as temporary:
        folder = given.corpus or Path(temporary)
        clean = [fuzz(name, max(10, round(unit * TARGETS[name].share)), given.seed, folder) for name in names]
    print("no findings" if all(clean) else "there are findings")
    return 0 if all(clean) else 1


if __name__ == "__main__":
    sys.exit(main())
