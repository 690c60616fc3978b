"""Each rule of the security, snapshot and expectation checkers rejects a history."""

import pytest

from splitbrain.checkers.expectations import Expectations
from splitbrain.checkers.security import SPARE_KEYS_FROM as KEY
from splitbrain.checkers.security import Security
from splitbrain.checkers.snapshots import Snapshots
from splitbrain.harness.history import History, Op


def step(f, result=None, *, value=None, key=None, version=None):
    return {"type": "invoke", "f": f, "key": key, "value": value}, {
        "type": "ok",
        "f": f,
        "key": key,
        "value": result,
        "version": version,
    }


def build_history(*steps):
    events = [{"process": 0} | event for pair in steps for event in pair]
    return History([Op(index=at, time=at, node="n1", **event) for at, event in enumerate(events)])


def ping(key, accepted, encrypted=True):
    return step("ping", {"accepted": accepted, "encrypted": encrypted}, key=key)


def listing(holders, members=3, responses=3):
    return step("list", {"members": members, "responses": responses, "holders": [[KEY, holders]]})


INSTALLED = (step("install", key=KEY), listing(3))
ROT = [
    {
        "type": "info",
        "process": "nemesis",
        "f": "start-disk",
        "value": {"condition": "rotten", "nodes": ["n1"]},
    }
    for _ in range(2)
]
REMOVE = step("remove", key=KEY)


@pytest.mark.parametrize(
    ("kinds", "steps"),
    [
        (["removed-key"], [*INSTALLED, REMOVE, listing(0), ping(KEY, True)]),
        (["removed-key"], [*INSTALLED, REMOVE, listing(0), listing(1)]),
        (["lost-key"], [*INSTALLED, ping(KEY, False)]),
        ([], [*INSTALLED, ROT, ping(KEY, False)]),
        (["unknown-key"], [ping(KEY, True), *INSTALLED]),
        (["plaintext"], [ping(None, True)]),
        (["plaintext"], [ping(0, True, encrypted=False)]),
        (["unconfirmed"], [listing(0, responses=2)]),
        (["certificate"], [step("connect", "agent", value="expired", key="https")]),
        (["certificate"], [step("connect", "server", value="client", key="rpc")]),
        # A node that was cut off keeps the key, and an installation may still be on its way.
        ([], [*INSTALLED, REMOVE, listing(0, 2, 2), ping(KEY, True)]),
        ([], [INSTALLED[0], REMOVE, listing(0), ping(KEY, True)]),
    ],
)
def test_security_rules(kinds, steps):
    verdict = Security(3).check(build_history(*steps))
    assert [one.kind for one in verdict.evidence] == kinds
    assert verdict.valid == ("invalid" if kinds else "unknown")


@pytest.mark.parametrize(
    ("valid", "last"),
    [
        ("valid", step("read", 1, version=9)),
        ("invalid", step("read", 2, version=9)),
        ("invalid", step("save", 2)),
        ("invalid", step("read", 1, version=4)),
        ("invalid", step("read", 1, version=5)),
        ("invalid", step("read", "keys of the states [1, 2, 1]", version=9)),
        ("invalid", step("damage", True)),
        ("invalid", step("watch", True)),
    ],
)
def test_snapshot_rules(valid, last):
    before = step("write", 1, value=1), step("save", 1), step("write", 2, value=2), step("read", 2, version=5)
    assert Snapshots().check(build_history(*before, step("restore", 1, value=1), last)).valid == valid


@pytest.mark.parametrize(
    ("valid", "f", "port"), [("valid", "a", 1), ("invalid", "a", 2), ("unknown", "b", 1)]
)
def test_expectations(valid, f, port):
    history = build_history(step(f, {"expected": {"port": 1}, "observed": {"port": port}}))
    assert Expectations(("a",)).check(history).valid == valid


@pytest.mark.parametrize("access", ["none", "server"])
def test_a_port_that_refuses_every_credential_is_reported(access):
    https = step("connect", "agent", value="client", key="https")
    rpc = step("connect", access, value="server", key="rpc")
    verdict = Security(3).check(build_history(*INSTALLED, REMOVE, listing(0), ping(KEY, False), https, rpc))
    assert verdict.valid == "valid"
    assert ("over rpc," in verdict.details.get("untested", "")) == (access == "none")
