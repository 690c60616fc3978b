"""Compares our power cuts with those of ext4 and XFS, and prints the result as JSON.

unshare --mount python -m tests.harness.worlds.oracle.comparison DIRECTORY calls JSON
unshare --mount python -m tests.harness.worlds.oracle.comparison DIRECTORY engine NAME SETTING
"""

import json
import shutil
import subprocess
import sys
from bisect import bisect_right
from collections import Counter
from contextlib import closing
from itertools import groupby
from pathlib import Path
from random import Random

from splitbrain.harness.crash_images.points import iter_points
from splitbrain.harness.worlds.disk.cuts import PowerCut
from splitbrain.harness.worlds.disk.rebuild import RebuiltDisk
from splitbrain.harness.worlds.disk.writeback import Keep
from tests.harness.worlds.oracle import traces
from tests.harness.worlds.oracle.sequences import SETUP

_CUTS_MIN, _CUTS_MAX = 100, 30_000


def read_files(directory):
    return tuple((path.name, path.read_bytes()) for path in sorted(directory.iterdir()) if path.is_file())


def describe_files(files):
    """Return each file as runs such as "2x100", for 100 bytes of the second call."""
    runs = {name: [f"{byte}x{len([*run])}" for byte, run in groupby(data)] for name, data in files}
    return "; ".join(f"{name}: {' '.join(runs[name])}" for name in runs)


def examine_power_cut(disk, cut, scratch, examine):
    disk.save_power_cut(scratch / "cut", cut)
    found = examine(scratch / "cut")
    shutil.rmtree(scratch / "cut")
    return found


def compare_calls(scratch, text):
    """Return the number of real states, those that we lack, and those of ours that neither has shown."""
    words, real = ("calls", json.dumps([*SETUP, *json.loads(text)])), {}
    for name in traces.FILE_SYSTEMS:
        disk = traces.RealDisk(scratch, name, *words)
        for time_ns, files in disk.examine_crashes(read_files, disk.marks[len(SETUP)], Random(text), 6):
            ended = bisect_right(disk.marks, time_ns) - 1
            real.setdefault(ended, {}).setdefault(files, []).append(name)
    trace, missing, ours = traces.record_calls(scratch, *words), [], set()
    for ended, states in sorted(real.items()):
        found = _sample_states(trace.records, trace.marks[ended : ended + 2], scratch, states.keys())
        ours |= found
        missing += [
            f"{states[files][0]} after call {ended}: {describe_files(files)}"
            for files in states.keys() - found
        ]
    shown = set().union(*real.values())
    return {"real": len(shown), "missing": missing, "unseen": sorted(map(describe_files, ours - shown))}


def _sample_states(records, times, scratch, wanted):
    """Return our states before and after the call that was in progress, until they include the wanted."""
    found = set()
    with closing(RebuiltDisk(records, scratch)) as before, closing(RebuiltDisk(records, scratch)) as after:
        before.advance(times[0])
        after.advance(times[-1])
        for seed in range(_CUTS_MAX):
            cut = PowerCut(str(seed), Keep.SOME if seed else Keep.NOTHING)
            found.update(examine_power_cut(disk, cut, scratch, read_files) for disk in (before, after))
            if seed >= _CUTS_MIN and wanted <= found:
                break
    return found


def compare_engine(scratch, *engine):
    """Count the crashes after the first acknowledgement that leave the data intact, lost or broken."""

    def read(directory):
        try:
            return {*traces.run_program(directory, "read", *engine)}
        except subprocess.CalledProcessError:
            return None

    def judge(marks, time_ns, numbers):
        if numbers is None:
            return "broken"
        return "intact" if numbers.issuperset(range(bisect_right(marks, time_ns))) else "lost"

    counts = {}
    for name in traces.FILE_SYSTEMS:
        real = traces.RealDisk(scratch, name, "write", *engine)
        crashes = real.examine_crashes(read, real.marks[0], Random(0), 3)
        counts[name] = Counter(judge(real.marks, *crash) for crash in crashes)
    marks, records = traces.record_calls(scratch, "write", *engine)
    points = [point for point in iter_points("n1", records, True) if marks[0] <= point.time_ns <= marks[-1]]
    counts["ours"] = Counter()
    with closing(RebuiltDisk(records, scratch)) as disk:
        for point in sorted(points, key=lambda point: point.time_ns):
            disk.advance(point.time_ns)
            cut = point.choose_power_cut("n1")
            keeps = [cut.keep] if point.forced_keep else [Keep.NOTHING, Keep.SOME]
            for keep in keeps:
                numbers = examine_power_cut(disk, cut._replace(keep=keep), scratch, read)
                counts["ours"][judge(marks, point.time_ns, numbers)] += 1
    return counts


def main(directory, subject, *arguments):
    traces.run("mount", "-t", "tmpfs", "oracle", directory)
    compare = {"calls": compare_calls, "engine": compare_engine}[subject]
    print(json.dumps(compare(Path(directory), *arguments)))


if __name__ == "__main__":
    main(*sys.argv[1:])
