"""Divides the test files between `--tier=quick`, which is the README's command, and `--tier=rest`.

The quick tier must pass within five minutes on two cores, without cached kernels. So it interprets them, and
the other tier repeats the tests of the kernels with compiled code.
"""

from fnmatch import fnmatchcase

_QUICK = """
    checkers/* compat/test_moved.py docs/test_pages.py end_to_end/test_promises_kept.py nemesis/* surface/*
    harness/faults/* harness/generator/* harness/history/* harness/index/* harness/options/* harness/report/*
    harness/run/* harness/store/* harness/systems/* harness/worlds/sim/* harness/night/*
    harness/cli/test_advice.py harness/hunt/test_image_share.py harness/test_trust.py harness/scripted/*
    harness/scenarios/test_replay.py harness/simulation/test_strategies.py harness/worlds/test_conformance.py
    impl/* workloads/test_register.py workloads/test_lock.py test_tidy.py
    harness/workers/* test_tiers.py harness/worlds/test_traits.py harness/crash_images/*
"""
_EXCEPT = """
    *_oracle.py *_browser.py *_scale.py *_beside_consul.py *_real_*.py *_mutants.py *_simulation.py
    checkers/peers/* checkers/elle/test_reader.py checkers/elle/test_weak_models.py
    checkers/test_interpreted.py checkers/test_known_histories.py checkers/test_transactions.py
    harness/history/test_small_histories.py harness/history/test_stored.py harness/night/test_night.py
    harness/run/test_aftermath.py harness/run/test_assertions.py harness/systems/test_maelstrom.py
    harness/systems/test_mistakes.py harness/systems/test_unsettled.py harness/worlds/sim/test_determinism.py
    checkers/elle/test_shortcuts.py harness/history/test_limits.py nemesis/test_tested.py
    impl/gossip/test_pool.py impl/server/* impl/simulation/* impl/test_*
    */test_dask.py nemesis/test_plans.py harness/options/test_plan_files.py
    harness/worlds/sim/test_under_coverage.py checkers/elle/test_phenomena.py
    harness/history/test_every_form.py harness/history/test_chunks.py checkers/test_online.py
    nemesis/test_slow_steps.py nemesis/test_declared_actions.py nemesis/test_sampler.py
    nemesis/test_sequences.py nemesis/test_terminate.py harness/night/test_plan.py
    harness/faults/test_plan_text.py harness/history/test_responses.py harness/history/test_absent_results.py
    harness/index/test_run.py harness/index/test_compare.py harness/report/test_figures.py
    harness/systems/described/test_invariant.py
    harness/systems/described/test_contention.py harness/systems/described/test_administration.py
    harness/systems/described/test_effects.py harness/systems/described/test_shop.py
"""
_SAMPLES = """
    harness/kernels/test_dispatch.py harness/shrinking/test_search.py
    harness/scenarios/test_text.py harness/worlds/test_framing.py harness/worlds/test_held_packets.py
    harness/worlds/docker/test_bundle.py harness/worlds/docker/test_copier.py
    harness/worlds/ssh/test_resumable_stream.py impl/server/test_driver.py impl/server/test_rpc.py
    impl/server/test_query.py impl/server/test_tls.py impl/simulation/test_shell_rules.py
    impl/test_address_templates.py impl/test_config_files.py impl/test_hcl.py impl/test_logs.py
    impl/simulation/test_shell_invariants.py harness/worlds/test_clocks.py harness/worlds/test_disks.py
    harness/worlds/kubernetes/test_manifests.py
    workloads/test_agent.py workloads/test_model.py
    harness/worlds/test_operation_ids.py
"""
"""Short files of the directories that are otherwise slow, so that each package has a quick test."""
_OF_KERNELS = "checkers/* harness/history/*"


def is_in_tier(name, tier):
    """Return whether the tier has the file `name`, which is relative to tests/."""
    is_quick = matches(name, _SAMPLES) or (matches(name, _QUICK) and not matches(name, _EXCEPT))
    return is_quick if tier == "quick" else not is_quick or matches(name, _OF_KERNELS)


def matches(name, patterns):
    """Return whether the name matches one of the patterns, which are separated by white space."""
    return any(fnmatchcase(name, pattern) for pattern in patterns.split())
