"""Divides the test files between `--tier=quick`, which is the README's command, and `--tier=rest`.

The quick tier must pass within five minutes on two cores, without cached kernels. So it interprets them, and
the other tier repeats the tests of the kernels with compiled code.
"""

from fnmatch import fnmatchcase

_QUICK = """
    checkers/* compat/test_moved.py docs/test_pages.py end_to_end/test_promises_kept.py nemesis/* surface/*
    harness/faults/* harness/generator/* harness/history/* harness/index/* harness/options/* harness/report/*
    harness/run/* harness/store/* harness/systems/* harness/worlds/sim/* harness/night/*
    harness/cli/test_advice.py harness/hunt/test_course.py harness/test_trust.py harness/scripted/*
    harness/simulation/test_replay.py harness/simulation/test_strategies.py harness/worlds/test_conformance.py
    impl/* workloads/test_register.py workloads/test_lock.py workloads/test_objects.py test_tidy.py
"""
_EXCEPT = """
    *_oracle.py *_browser.py *_scale.py *_beside_consul.py *_real_*.py *_mutants.py *_simulation.py
    checkers/peers/* checkers/elle/test_reader.py checkers/elle/test_weak_models.py
    checkers/test_interpreted.py checkers/test_known_histories.py checkers/test_transactions.py
    harness/history/test_small_histories.py harness/history/test_stored.py harness/night/test_night.py
    harness/run/test_aftermath.py harness/run/test_assertions.py harness/systems/test_maelstrom.py
    harness/systems/test_mistakes.py harness/systems/test_unsettled.py harness/worlds/sim/test_determinism.py
    checkers/elle/test_shortcuts.py harness/history/test_limits.py nemesis/test_tested.py
    impl/commands/test_watches.py impl/gossip/test_pool.py impl/server/* impl/simulation/* impl/test_*
"""
_OF_KERNELS = "checkers/* harness/history/*"


def is_in_tier(name, tier):
    """Return whether the tier has the file `name`, which is relative to tests/."""
    is_quick = _matches(name, _QUICK) and not _matches(name, _EXCEPT)
    return is_quick if tier == "quick" else not is_quick or _matches(name, _OF_KERNELS)


def _matches(name, patterns):
    return any(fnmatchcase(name, pattern) for pattern in patterns.split())
