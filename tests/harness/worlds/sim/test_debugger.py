"""A debugger inside a simulated node, as a user drives it through standard input."""

import re
import subprocess
import sys
from pathlib import Path

from splitbrain.harness.history import History

SPLITBRAIN = (sys.executable, "-m", "splitbrain.harness.cli", "test", "--world=sim", "--seed=1", "--nodes=3")
PROGRAM = """
import asyncio, time

async def main():
    secret = 41
    await asyncio.sleep(2)
    began = time.monotonic()
    {statement}
    print("waited", time.monotonic() - began)

asyncio.run(main())
"""
DRIVER = """
import asyncio, sys
from pathlib import Path
from splitbrain.harness.worlds.sim import Sim

async def main():
    cluster = await world.open(("n1",), Path("nodes"), 1)
    await cluster.start("n1", [sys.executable, "program.py"], {})
    await asyncio.sleep(5)
    await cluster.close()

world = Sim()
world.debugs_failure = True
world.run(main())
"""


def debug(directory, command, typed):
    return subprocess.run(command, cwd=directory, input=typed, capture_output=True, text=True, timeout=120)


def debug_program(directory, statement, typed):
    (directory / "program.py").write_text(PROGRAM.format(statement=statement))
    done = debug(directory, [sys.executable, "-c", DRIVER], typed)
    return done, (directory / "nodes" / "n1" / "log").read_text()


def test_a_breakpoint_stops_a_users_program_while_virtual_time_stands_still(tmp_path):
    typed = "p secret + 1\np open('program.py').closed\n!time.sleep(0.05)\nnext\ncontinue\n"
    done, log = debug_program(tmp_path, "breakpoint()", typed)
    assert done.returncode == 0, done.stderr
    assert "(Pdb) 42\n(Pdb) False\n" in done.stdout
    assert log == "waited 0.0\n"


def test_quitting_at_a_breakpoint_ends_the_run_and_is_no_crash_of_the_node(tmp_path):
    done, log = debug_program(tmp_path, "breakpoint()", "quit\n")
    assert "KeyboardInterrupt" in done.stderr and "BdbQuit" not in log + done.stderr


def test_a_crash_stops_in_the_nodes_frames(tmp_path):
    done, log = debug_program(tmp_path, "raise KeyError(secret)", "p secret + 1\ncontinue\n")
    assert "n1 has crashed: KeyError: 41" in done.stdout and "(Pdb) 42\n" in done.stdout
    assert "KeyError: 41" in log


def test_pdb_stops_once_at_a_broken_invariant_with_the_nodes_frames(tmp_path):
    broken = ("--workload=set", "--nemesis=partition:leader", "--bug=AcknowledgesBeforeReplication", "--pdb")
    done = debug(tmp_path, [*SPLITBRAIN, *broken], "p type(self.core).__name__\ncontinue\n")
    assert done.returncode == 1, done.stdout
    assert re.search(r"> \S*impl/server/driver\.py\(\d+\)", done.stdout)
    assert "(Pdb) 'AcknowledgesBeforeReplication'" in done.stdout
    assert "entering PDB" not in done.stdout  # pytest's own stop, in the harness


def test_a_lower_log_level_adds_lines_and_changes_nothing(tmp_path):
    def run(store, *words):
        options = ("--workload=set", "--nemesis=partition", "--time-limit=4", "--rate=10", f"--store={store}")
        assert debug(tmp_path, [*SPLITBRAIN, *options, *words], "").returncode == 0
        directory = Path(tmp_path, store, "latest")
        return History.read(directory / "history.jsonl").ops, (directory / "nodes/n1/log").read_text()

    (plain, quiet), (again, verbose) = run("plain"), run("verbose", "--setting=log_level=debug")
    assert [*plain] == [*again]
    assert "DEBUG" not in quiet and re.search(r"DEBUG.* received AppendEntries", verbose)
