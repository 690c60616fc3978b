"""Whoever waits for kernels to be compiled is told so, and may subtract the time."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import numba
import pytest
from numba.core import event

from splitbrain.harness.support.kernels import cache as cache  # it registers the listener with Numba
from splitbrain.harness.support.kernels.location import _STATES_KEPT
from splitbrain.harness.support.kernels.sources import SOURCES
from splitbrain.harness.support.kernels.timing import COMPILING_MESSAGE, CompilationTimeTracker
from splitbrain.harness.worlds.real.bundle import TOP_LEVEL

pytestmark = pytest.mark.xdist_group("compilation")  # a process that has loaded Numba is dear

ROOT = Path(__file__).parents[4]

Said = Callable[..., list[str]]
Compiled = Callable[..., tuple[bool, Path]]


def outer_of(inner: object) -> object:
    @numba.njit
    def outer(x: int) -> int:
        return inner(x) + 1  # type: ignore[no-any-return, operator]

    return outer


def test_compilation_is_told_once_and_timed() -> None:
    heard, told = CompilationTimeTracker(), list[str]()
    heard.tell = told.append

    @numba.njit
    def inner(x: int) -> int:
        return x + x

    outer = outer_of(inner)
    with event.install_listener("numba:compile", heard):
        assert outer(20) == 41  # type: ignore[operator]
        assert told == [COMPILING_MESSAGE]
        compiled = heard.get_compilation_seconds()
        assert compiled > 0
        assert outer(21) == 43  # type: ignore[operator]
        assert heard.get_compilation_seconds() == compiled, "it is compiled already"
        assert outer(20.5) == 42.0  # type: ignore[operator]
    assert told == [COMPILING_MESSAGE]
    assert heard.get_compilation_seconds() > compiled


KERNEL = """
import sys
from splitbrain.harness.support.kernels.cache import COMPILATION, get_cache_directory
from splitbrain.harness.support.kernels.dispatch import njit

@njit(cache=True, nogil=True)
def double(x: int) -> int:
    return x + x

assert double(21) == 42
print(COMPILATION.get_compilation_seconds() > 0, get_cache_directory())
"""


FORKING = """
import json, os, sys, traceback
import numba

os.environ["SPLITBRAIN_INTERPRETER_SECONDS"] = "-inf"
for line in sys.stdin:
    code, cache, clone = json.loads(line)
    heard, say = os.pipe()
    if os.fork() == 0:
        os.dup2(say, 1)
        os.dup2(say, 2)
        os.chdir(os.path.dirname(cache))
        os.environ["NUMBA_CACHE_DIR"] = cache
        sys.path.insert(0, clone)
        try:
            exec(code, {"__name__": "__main__"})
        except BaseException:
            traceback.print_exc()
        sys.stdout.flush()
        os._exit(0)
    os.close(say)
    with open(heard) as said:
        print(json.dumps(said.read()), flush=True)
    os.wait()
"""


@pytest.fixture(scope="module")
def said() -> Iterator[Said]:
    """What another process writes that imports from the clone and keeps its kernels in `cache`.

    Each has loaded nothing but Numba, and that only once for all of them: it takes longer than the rest.
    """
    command = [sys.executable, "-c", FORKING]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as forking:
        assert forking.stdin is not None and forking.stdout is not None

        def run(code: str, cache: Path, clone: Path = ROOT) -> list[str]:
            assert forking.stdin is not None and forking.stdout is not None
            print(json.dumps([code, str(cache), str(clone)]), file=forking.stdin, flush=True)
            words: str = json.loads(forking.stdout.readline())
            assert "Traceback" not in words, words
            return words.split()

        yield run
        forking.stdin.close()


@pytest.fixture
def compiled(said: Said) -> Compiled:
    """Whether another process had to compile, and where it would keep that."""

    def run(cache: Path, clone: Path = ROOT) -> tuple[bool, Path]:
        first, where = said(KERNEL, cache, clone)
        return first == "True", Path(where)

    return run


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """Of all that kernels are compiled from."""
    clone = tmp_path / "clone"
    for source in (*SOURCES, "harness/__init__.py", *(f"splitbrain/{name}" for name in TOP_LEVEL)):
        (clone / source).parent.mkdir(parents=True, exist_ok=True)
        copy = shutil.copytree if (ROOT / source).is_dir() else shutil.copy
        copy(ROOT / source, clone / source)
    for folder in ("checkers", "harness"):
        (clone / "splitbrain" / folder).symlink_to(f"../{folder}")
    return clone


def test_what_one_process_compiled_the_next_one_has(tmp_path: Path, compiled: Compiled) -> None:
    first, where = compiled(tmp_path)
    assert first and tmp_path in where.parents
    assert not compiled(tmp_path)[0]
    [kernel] = where.iterdir()
    kernel.write_bytes(kernel.read_bytes()[:100])
    assert compiled(tmp_path)[0], "a damaged file is no kernel"
    assert not compiled(tmp_path)[0]


def test_a_clone_has_the_kernels_of_another_unless_a_source_of_theirs_differs(
    tmp_path: Path, clone: Path, compiled: Compiled
) -> None:
    """Also a source that a kernel only imports from: Numba itself would not see that."""
    cache = tmp_path / "cache"
    assert compiled(cache)[0]
    with (clone / "checkers" / "online.py").open("a") as source_file:
        source_file.write("# nothing to do with kernels\\n")
    assert not compiled(cache, clone)[0]
    with (clone / "checkers" / "_common" / "values.py").open("a") as source_file:
        source_file.write("# another\\n")
    assert compiled(cache, clone)[0]
    assert not compiled(cache)[0]


@pytest.mark.parametrize("version", ["sys.version", "numba.__version__", "llvmlite.__version__"])
def test_kernels_of_another_python_or_numba_are_not_used(tmp_path, said, compiled, version):
    assert compiled(tmp_path)[0]
    upgrade = f"import llvmlite, numba, sys; {version} += '.1'"
    assert said(upgrade + KERNEL, tmp_path)[0] == "True"


def test_an_edited_file_costs_the_kernels_that_depend_on_it_and_no_others(
    tmp_path: Path, clone: Path, said: Said
) -> None:
    for name, constant in (("one", "from splitbrain.checkers.constant import ADDED"), ("other", "ADDED = 1")):
        (clone / "checkers" / f"{name}.py").write_text(
            f"{constant}\n"
            "from splitbrain.harness.support.kernels.dispatch import njit\n"
            "@njit(cache=True, nogil=True)\n"
            "def more(x: int) -> int:\n"
            "    return x + ADDED\n"
        )
    code = """
from splitbrain.harness.support.kernels.cache import COMPILATION
from splitbrain.checkers import one, other
print(other.more(1), COMPILATION.kernels, one.more(1), COMPILATION.kernels)
"""
    (clone / "checkers" / "constant.py").write_text("ADDED = 1\n")
    assert said(code, tmp_path / "cache", clone) == ["2", "1", "2", "2"]
    (clone / "checkers" / "constant.py").write_text("ADDED = 1000\n")
    assert said(code, tmp_path / "cache", clone) == ["2", "0", "1001", "1"]
    assert said(code, tmp_path / "cache", clone) == ["2", "0", "1001", "0"]


@pytest.mark.parametrize("loaded", ["splitbrain.checkers.constant", "splitbrain.checkers.kernel"])
def test_a_source_that_is_edited_while_a_process_runs_is_compiled_anew_by_the_next(
    tmp_path: Path, clone: Path, loaded: str, said: Said
) -> None:
    """Somebody saves a file during a long session, before its first kernel is defined, or called."""
    constant = clone / "checkers" / "constant.py"
    constant.write_text("ADDED = 1\n")
    (clone / "checkers" / "kernel.py").write_text(
        "from splitbrain.checkers.constant import ADDED\n"
        "from splitbrain.harness.support.kernels.dispatch import njit\n"
        "@njit(cache=True, nogil=True)\n"
        "def more(x: int) -> int:\n"
        "    return x + ADDED\n"
    )
    call = "from splitbrain.checkers.kernel import more; print(more(1))"
    edit = f"import {loaded}; open({str(constant)!r}, 'w').write('ADDED = 1000'); "
    assert said(edit + call, tmp_path / "cache", clone) == ["2"]
    assert said(call, tmp_path / "cache", clone) == ["1001"]


def test_kernels_that_close_over_different_values_are_different(tmp_path: Path, said: Said) -> None:
    code = """
from splitbrain.harness.support.kernels.cache import COMPILATION
from splitbrain.harness.support.kernels.dispatch import njit

def adding(n: int) -> object:
    @njit(cache=True, nogil=True)
    def kernel(x: int) -> int:
        return x + n

    return kernel

print(adding(1)(1), adding(1000)(1), COMPILATION.get_compilation_seconds() > 0)
"""
    assert said(code, tmp_path / "cache") == ["2", "1001", "True"]
    assert said(code, tmp_path / "cache") == ["2", "1001", "False"]


def test_kernels_that_are_used_are_kept_however_many_others_are_compiled(
    tmp_path: Path, said: Said, compiled: Compiled
) -> None:
    """Those of a release, say, while somebody edits checkers all day."""
    _, used = compiled(tmp_path)
    others = [used.with_name(f"edit{number}") for number in range(_STATES_KEPT)]
    for age, folder in enumerate([*reversed(others), used], 1):
        folder.mkdir(exist_ok=True)
        os.utime(folder, (time.time() - 1000 * age,) * 2)
    assert not compiled(tmp_path)[0]
    code = "from pathlib import Path; "
    code += "from splitbrain.harness.support.kernels.cache import create_cache_directory; "
    said(code + f"create_cache_directory(Path({str(used.with_name('new'))!r}))", tmp_path)
    assert {folder.name for folder in used.parent.iterdir()} == {
        "new",
        used.name,
        *(other.name for other in others[2:]),
    }


def test_a_folder_that_cannot_be_written_is_no_trouble(
    tmp_path: Path, said: Said, compiled: Compiled
) -> None:
    (tmp_path / "file").touch()
    assert (
        said(
            KERNEL
            + "from splitbrain.harness.support.kernels.cache import count_compiled_kernels as count; "
            + "print(count())",
            tmp_path / "file",
        )[-1]
        == "1"
    )
    assert compiled(tmp_path / "file")[0]
    assert compiled(tmp_path / "file")[0]
