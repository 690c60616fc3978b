"""The trials that outlast a promise's `loses`."""

import pytest

from splitbrain.harness.campaigns.hunt import durability
from splitbrain.harness.campaigns.hunt.session import create_hunt_record
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.store.night import read_plan
from splitbrain.nemesis.named_plans import NAMED_PLANS
from tests.support.hunt_trials import generate_trials

pytestmark = pytest.mark.usefixtures("real_processes")

SHOP = """
requests_to = "api"
port = 8080
service.api.command = "true {db}"
service.db.command = "true"
operations.order = { request = "POST /orders/{id}" }
checks.stored = { request = "GET /orders", exactly_once = "order" }
"""
OF_PROMISE = 'promises.invariant = { unless = "crash", loses = "60s" }'
OF_SERVICE = 'service.db.unless = "crash"\nservice.db.loses = "60s"'


def build_space(directory, keys, *options):
    (directory / "shop.toml").write_text(SHOP + keys)
    return build_trial_space(["--world=netns", f"--system={directory}/shop.toml", *options])


@pytest.mark.parametrize(
    ("keys", "options", "victim"),
    [
        (OF_PROMISE, [], "all"),
        (OF_PROMISE.replace("crash", "failover"), [], "one"),
        (OF_SERVICE, [], "db"),
        (OF_SERVICE, ["--nemesis=kill:api,kill:db"], "db"),
    ],
)
def test_an_early_trial_has_writes_that_are_old_enough(tmp_path, keys, options, victim):
    space = build_space(tmp_path, keys, *options)
    record, long = create_hunt_record(space, 300.0, 1, trials_max=6), []
    for trial in generate_trials(space, record):
        record.entries.append(trial.entry)
        if trial.entry.plan_names == [durability.OLD_WRITES]:
            long.append(trial)
    [(entry, drawn)] = long
    [fault] = read_plan(entry).faults
    assert fault.victims == (victim,)
    assert 60 < fault.trigger.start < drawn.time_limit
    assert durability.OLD_WRITES not in NAMED_PLANS


@pytest.mark.parametrize(
    ("options", "budget", "remedies"),
    [([], 300, []), ([], 60, ["--budget"]), (["--time-limit=20"], 300, ["--time-limit"])],
)
def test_a_hunt_that_is_too_short_says_so(tmp_path, options, budget, remedies):
    reasons = durability.explain_absence(build_space(tmp_path, OF_PROMISE, *options), budget)
    assert [reason.split()[-1] for reason in reasons.values()] == remedies
