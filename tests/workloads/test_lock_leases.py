"""A lock's promise states its lease, and a lock that stays taken for longer is a failure of its own."""

from types import SimpleNamespace

import msgspec
import pytest

from splitbrain import Promise
from splitbrain.harness import generator as gen
from splitbrain.harness.generator.simulate import simulate
from splitbrain.harness.history import History, Op
from splitbrain.harness.records.declarations import Declarations
from splitbrain.harness.store.failures import list_verdict_failures
from splitbrain.harness.systems.described.reading import InvalidSystemFile
from splitbrain.harness.systems.described.system import create_system_from_file
from splitbrain.workloads import lock

STUCK = "locks:lock-is-not-free"
RECOVERY_SECONDS = 40


def make_test(lease):
    declared = Declarations(system_name="locks", recovery_seconds=RECOVERY_SECONDS, fault_seconds=4.0)
    promise = Promise("One holder", lease=lease)
    return SimpleNamespace(promise=promise, workload=lock.Mutex(), declared=declared, options=None)


@pytest.fixture
def check(monkeypatch):
    """Judge acquires and uses, each given as its second, function, process, key and outcome."""
    monkeypatch.setattr(lock, "build_common_checkers", lambda test: ())

    def check_calls(lease, *calls):
        events = [
            (at, type_, process, f, key) for at, f, process, key, end in calls for type_ in ("invoke", end)
        ]
        history = History(Op(n, at * 10**9, *rest) for n, (at, *rest) in enumerate(events))
        return lock.Mutex().checkers(make_test(lease))[0].check(history)

    return check_calls


@pytest.mark.parametrize(
    ("lease", "refused_at", "advice"),
    [
        (None, RECOVERY_SECONDS, ""),
        (None, RECOVERY_SECONDS + 1, 'promises.mutex.lease = "30s"'),
        (30, 30, ""),
        (30, 33, "The promise's `lease` is 30 s."),
        ("none", 9000, ""),
    ],
)
def test_an_abandoned_lock_must_be_free_after_its_lease(check, lease, refused_at, advice):
    verdict = check(lease, (0, "acquire", 0, "a", "ok"), (refused_at, "acquire", 1, "a", "fail"))
    failures = [(one.key, one.title) for one in list_verdict_failures(verdict)]
    assert failures == ([(STUCK, "A lock stayed taken")] if advice else [])
    assert advice in verdict.summary


def test_a_use_may_renew_the_lease(check):
    calls = (0, "acquire", 0, "a", "ok"), (5, "use", 0, "a", "ok"), (33, "acquire", 1, "a", "fail")
    assert check(30, *calls).valid == "valid"


@pytest.mark.parametrize("lease", [None, 30, "none"])
def test_two_holders_come_first_whatever_the_lease(check, lease):
    stuck = [(0, "acquire", 0, "a", "ok"), (90, "acquire", 1, "a", "fail")]
    verdict = check(lease, *stuck, (91, "acquire", 2, "b", "ok"), (92, "acquire", 3, "b", "ok"))
    assert verdict.summary.startswith("Two holders")
    keys = [one.key for one in list_verdict_failures(verdict)]
    assert keys == ["locks:two-holders-at-once", *[STUCK] * (lease != "none")]


@pytest.mark.parametrize(("lease", "goes_on"), [(3, False), (None, True), (30, True), ("none", True)])
def test_clients_get_further_locks_if_the_abandoned_ones_stay_taken(lease, goes_on):
    taken = {f"l{number}" for number in range(lock.KEYS)}

    def complete(op):
        type_ = "info" if op.time < 10**8 else "fail" if op.key in taken else "ok"
        return msgspec.structs.replace(op, type=type_, value=1, time=op.time + 1_000_000)

    source = gen.clients(gen.limit(200, gen.stagger(0.01, lock.Lock().generator(make_test(lease)))))
    ends = {op.type for op in simulate(source, complete, concurrency=10) if op.f == "acquire"}
    assert "fail" in ends and ("ok" in ends) == goes_on


def read_promises(directory, line):
    (directory / "s.toml").write_text(f'command = "true"\nclient = "true"\nport = 1\n{line}')
    return create_system_from_file(str(directory / "s.toml")).description.promises


@pytest.mark.parametrize(("text", "lease"), [('"30s"', 30), ("2.5", 2.5), ('"none"', "none")])
def test_a_system_file_states_the_lease(tmp_path, text, lease):
    promise = read_promises(tmp_path, f"promises.lock.lease = {text}")["lock"]
    assert msgspec.json.decode(msgspec.json.encode(promise), type=Promise).lease == lease


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ('promises.lock.lease = "long"', 'promises.lock.lease: must be a time like "30s", or "none"'),
        ('promises.set.lease = "3s"', "promises.set.lease: only the workloads lock and mutex"),
    ],
)
def test_a_wrong_lease_is_one_error(tmp_path, line, error):
    with pytest.raises(InvalidSystemFile, match=error):
        read_promises(tmp_path, line)
    with pytest.raises(ValueError, match="a number of seconds"):
        Promise("One holder", lease="30s")


@pytest.mark.parametrize(
    ("calls", "is_complete", "taken"),
    [
        ([(0, "fail")], False, []),
        ([(0, "fail"), (7, "fail")], False, ["l0"]),
        ([(0, "fail"), (29, "fail"), (30, "ok"), (31, "fail")], True, []),
        ([(0, "ok"), (1, "fail"), (8, "fail")], False, ["l0"]),
    ],
    ids=["not yet granted", "taken", "freed by a long lease", "abandoned after the heal"],
)
def test_without_a_lease_the_recovery_waits_while_a_lock_stays_taken(calls, is_complete, taken):
    locks = lock._TakenLocks()
    for second, outcome in calls:
        locks.record(Op(0, second * 10**9, outcome, 0, "acquire", "l0"))
    assert (locks.is_complete(), [*locks.taken]) == (is_complete, taken)
