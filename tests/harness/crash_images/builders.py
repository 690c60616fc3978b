"""Recordings, agendas and results for the tests of the search."""

from collections import Counter
from contextlib import nullcontext
from functools import partial
from random import Random
from types import SimpleNamespace

from splitbrain.harness.crash_images.agenda import Agenda
from splitbrain.harness.crash_images.points import Points
from splitbrain.harness.crash_images.recording import Recording
from splitbrain.harness.crash_images.turns import PlaceMemory
from splitbrain.harness.history import History
from splitbrain.harness.records.node_files import JOURNAL
from splitbrain.harness.records.options import Roles
from splitbrain.harness.run.checking import check_history_and_decide_outcome, decide_outcome
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.verdict import Verdict
from splitbrain.harness.worlds.disk import journal
from splitbrain.harness.worlds.disk.journal import Kind

ZERO_NS = 100
RECORD = SimpleNamespace(nodes=["n1"], roles=Roles(), seed=1, system="store")


def write(path, size=100, offset=0):
    return Kind.WRITE, offset, path, bytes(size)


def replace(path, to):
    return Kind.RENAME, 1, path, to.encode()


def create(path):
    return Kind.CREATE, 0, path, b""


def remove(path):
    return Kind.REMOVE, 0, path, b""


def empty(path):
    return Kind.RESIZE, 0, path, b""


def record(directory, changes, setup=()):
    (directory / "nodes/n1").mkdir(parents=True)
    (directory / "history.jsonl").touch()
    timed = [*enumerate(setup, 1), *enumerate(changes, ZERO_NS + 1)]
    encoded = (journal.encode(kind, at, 2, *rest) for at, (kind, *rest) in timed)
    (directory / "nodes/n1" / JOURNAL).write_bytes(b"".join(encoded))
    return Recording(directory, RECORD, ZERO_NS, 10_000, crashes=("kill",))


def open_agenda(recording, checks=None, seed=0):
    checks = Counter() if checks is None else checks
    return Agenda(Points(recording, Random(seed)), checks, partial(nullcontext, checks))


def take_places(agenda, count):
    return [agenda.take_point(()).place.removeprefix("kill:") for _ in range(count)]


COMPACTION = [
    write("log"),
    write("log", offset=100),
    write("new", 200),
    replace("new", "table"),
    remove("log"),
    write("journal"),
    empty("unused"),
    remove("unused"),
    remove("lock"),
]


def open_shared_agenda(recording, root, warnings, shared=None):
    table = PlaceMemory(root, RECORD, warnings.append, shared)
    return Agenda(Points(recording, Random(0)), table.earlier.thorough.copy(), table.edit_checks)


PROBLEMS = {
    "lost": ProblemRecord(kind="violation", message="lost", code="anomaly", detail="Lost write"),
    "stale": ProblemRecord(kind="violation", message="stale", code="anomaly", detail="Stale read"),
    "hang": ProblemRecord(kind="recovery", message="hang"),
    "exit": ProblemRecord(kind="crash", message="exit", status="status"),
    "unknown": ProblemRecord(kind="harness", message="unknown"),
}


def build_results(names):
    problems = [PROBLEMS[name] for name in names.split()]
    results = check_history_and_decide_outcome(History([]), (), problems)
    results.verdicts = [Verdict(checker="own", valid="valid", summary="")]
    results.outcome, _ = decide_outcome(results.verdicts, results.problems, safety_only=False)
    return results
