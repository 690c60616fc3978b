"""Makes pytest's ways back to a failure work: `--lf`, a test's printed ID, and `--pdb`.

A test's ID has its workload and its fault, but not its seed or other options. pytest's cache keeps those.
"""

from __future__ import annotations

import re
from typing import Any

import pytest

from splitbrain import workloads
from splitbrain.harness.options import read_options, rerun
from splitbrain.harness.options.parsing import add_default_arguments
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.store.redaction import redact_argument
from splitbrain.harness.suite import main_job

_CACHE_KEY = "splitbrain/failed"
"""Maps each failed test's ID to its `arguments`, and for seeds to the failed `depth` and `turn`. The latest
failure comes last."""
_TURN = "splitbrain_turn"
_TEST_ID = re.compile(r"::test_promise\[(.+)\]$")
_REPEATED: pytest.StashKey[list[str]] = pytest.StashKey()
"""The arguments that `--lf` has restored."""


def restore_options(config: pytest.Config) -> None:
    """Add the options of the latest failure for `--lf`, and those in a test's ID. Raises WrongOption."""
    failures = _read_failures(config) if config.getoption("lf", False) else {}
    files = [argument.partition("::")[0] for argument in config.args]
    wanted = [config.invocation_params.dir.joinpath(file).resolve() for file in files]
    for test_id, failure in reversed(failures.items()):
        path = config.rootpath.joinpath(test_id.partition("::")[0]).resolve()
        if any(map(path.is_relative_to, wanted)):
            add_default_arguments(config.option, failure["arguments"])
            config.stash[_REPEATED] = failure["arguments"]
            break
    named = [match[1] for argument in config.args if (match := _TEST_ID.search(argument))]
    pairs = [pair for name in named if (pair := _split_test_id(name))]
    if pairs:
        add_default_arguments(config.option, [f"--nemesis={pairs[0][1]}"])
        names = [*dict.fromkeys(name for name, _ in pairs)]
        if not {*main_job.list_tests(read_options(config.option))}.issuperset(names):
            add_default_arguments(config.option, [f"--workload={','.join(names)}"])


def _split_test_id(name: str) -> tuple[str, str] | None:
    """Return the workload and the fault in a name such as "long-fork-partition"."""
    known = [*main_job.SIMULATED_DEPTHS, *workloads.get_workload_class_paths()]
    workload = max((one for one in known if name.startswith(f"{one}-")), key=len, default=None)
    return None if workload is None else (workload, name.removeprefix(f"{workload}-"))


def list_postponed(config: pytest.Config, items: list[pytest.Item]) -> list[pytest.Item]:
    """Return the tests that have failed with other options than `--lf` has restored. They stay failed."""
    if _REPEATED not in config.stash:
        return []
    failures = _read_failures(config)
    others = {
        test_id for test_id, failure in failures.items() if failure["arguments"] != config.stash[_REPEATED]
    }
    return [item for item in items if item.nodeid in others]


def get_failed_turns(config: pytest.Config) -> dict[str, int]:
    """Return the turn at which each depth of seeds has failed, if `--lf` repeats that session."""
    failures = _read_failures(config).values()
    repeated = (one for one in failures if one["arguments"] == config.stash.get(_REPEATED, None))
    return {one["depth"]: one["turn"] for one in repeated if "turn" in one}


def note_failed_turn(item: Any, number: int) -> None:
    setattr(item, _TURN, {"depth": item.callspec.params["splitbrain_promise"][0], "turn": number})


def remember_result(item: pytest.Item, report: pytest.TestReport) -> None:
    """Keep the options of a run's test that has failed, and forget those of one that has passed."""
    config = item.config
    if not hasattr(config, "cache") or not (report.failed or (report.when == "call" and report.passed)):
        return
    failures = _read_failures(config)
    was_failed = failures.pop(item.nodeid, None) is not None
    if report.failed:
        # The cache is an ordinary file, so the user has to give a secret again.
        arguments = [word for word in getattr(config.option, rerun.GIVEN) if redact_argument(word) == word]
        failures[item.nodeid] = {"arguments": arguments, **getattr(item, _TURN, {})}
    if report.failed or was_failed:
        config.cache.set(_CACHE_KEY, [*failures.items()])  # the cache would sort a mapping


def _read_failures(config: pytest.Config) -> dict[str, Any]:
    return dict(config.cache.get(_CACHE_KEY, [])) if hasattr(config, "cache") else {}


def skip_pytests_debugger(item: pytest.Item, record: TestRecord, results: Results) -> None:
    """Keep `--pdb` from stopping in the harness, if it has already stopped inside a simulated node."""
    has_stopped = any(
        one.kind == "crash" or (one.code == "invariant" and one.node) for one in results.problems
    )
    plugins = item.config.pluginmanager
    if record.world_traits.is_simulated and has_stopped and plugins.has_plugin("pdbinvoke"):
        debugger = plugins.unregister(name="pdbinvoke")
        item.addfinalizer(lambda: plugins.register(debugger, "pdbinvoke"))
