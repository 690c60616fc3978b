"""Access control: each anomaly has a history that shows it, and a correct store raises no alarm."""

from random import Random

import pytest

from splitbrain.checkers.catalogue import build_checker_by_name
from splitbrain.harness.generator import PENDING, Context
from splitbrain.harness.history import History, Op
from splitbrain.workloads.permissions import PermissionGenerator


def assign(assigned=True, role="r", outcome="ok"):
    return "assign" if assigned else "remove", None, {"user": "u", "role": role}, outcome, None


def permit(modes, prefix="k/", role="r", outcome="ok"):
    return "permit", None, {"role": role, "prefix": prefix, "modes": modes}, outcome, None


def remove(**subject):
    return "remove", None, subject, "ok", None


def access(is_permitted, mode="r"):
    return "access", "k/a", {"user": "u", "mode": mode}, "ok", is_permitted


def check(operations):
    """Check operations that run one after another."""
    ops = []
    for process, (f, key, argument, outcome, result) in enumerate(operations):
        ops.append(Op(len(ops), len(ops), "invoke", process, f, key, argument))
        ops.append(Op(len(ops), len(ops), outcome, process, f, key, result))
    return build_checker_by_name("permissions").check(History(ops))


GRANTED = [assign(), permit("r")]


@pytest.mark.parametrize(
    ("changes", "is_permitted"),
    [
        ([], False),
        (GRANTED, True),
        ([assign(), permit("w")], False),
        ([assign(), permit("r", "j/")], False),
        ([assign(role="s"), permit("r")], False),
        ([*GRANTED, assign(False)], False),
        ([*GRANTED, permit("")], False),
        ([*GRANTED, permit("", outcome="fail")], True),
        ([*GRANTED, permit("rw", "k"), permit("")], True),
        ([*GRANTED, remove(user="u")], False),
        ([*GRANTED, remove(role="r")], False),
    ],
)
def test_completed_changes_decide_an_access(changes, is_permitted):
    elsewhere = [assign(role="z"), permit("r", "z/", "z"), ("access", "z/a", *access(True)[2:])]
    assert check([*elsewhere, *changes, access(is_permitted), permit("r"), assign()]).valid == "valid"
    verdict = check([*changes, access(not is_permitted), permit("r"), assign()])
    kind = "wrongful-denial" if is_permitted else "unauthorized-access"
    assert (verdict.valid, [one.kind for one in verdict.evidence]) == ("invalid", [kind])


def test_a_crashed_change_may_take_effect_after_a_later_one():
    changes = [assign(), permit("", outcome="info"), permit("r")]
    assert check([*changes, access(True), access(False)]).valid == "valid"


@pytest.mark.parametrize(
    ("operations", "reason"),
    [
        (GRANTED, "nothing to check"),
        ([access(False)], "no access was permitted"),
        ([permit("x")], "history:1: this permit cannot be checked"),
    ],
)
def test_a_history_that_proves_nothing_is_unknown(operations, reason):
    verdict = check(operations)
    assert verdict.valid == "unknown" and reason in verdict.summary


def simulate(seed, forgets_revocations):
    """Run the workload's generator on a store with concurrent clients and crashes."""
    random, context, generator = Random(seed), Context.initial(4, seed), PermissionGenerator()
    context = context.restrict_to_threads(context.client_mask)
    ops, running, assigned, modes, removed = [], {}, {}, {}, set()

    def apply(op):
        value = op.value
        if op.f in ("assign", "remove") and len(value) == 2:
            assigned[value["user"], value["role"]] = op.f == "assign" or forgets_revocations
        elif op.f == "permit":
            modes[value["role"], value["prefix"]] = value["modes"]
        elif op.f == "remove":
            removed.update(value.values())
        elif op.f == "access":
            return any(
                op.key.startswith(prefix) and value["mode"] in permitted
                for (role, prefix), permitted in modes.items()
                if assigned.get((value["user"], role)) and not removed & {value["user"], role}
            )
        return value

    for step in range(3000):
        context = context.with_time(step * 10**7)
        if running and (random.random() < 0.6 or not context.free):
            op, result = running.pop(random.choice(list(running)))
            kind = "info" if random.random() < 0.02 else "ok"
            if kind == "ok" and result is None:
                running[op.process] = op, apply(op)
                continue
            context = context.with_thread_free(context.get_thread_of_process(op.process))
            context = (
                context.with_new_process(context.get_thread_of_process(op.process))
                if kind == "info"
                else context
            )
            ops.append(Op(len(ops), step, kind, op.process, op.f, op.key, result))
        elif (drawn := generator.op(context)) is not PENDING:
            op, generator = drawn
            running[op.process], context = (
                (op, None),
                context.with_thread_busy(context.get_thread_of_process(op.process)),
            )
            ops.append(Op(len(ops), step, "invoke", op.process, op.f, op.key, op.value))
        else:
            continue
        generator = generator.update(context, ops[-1])
    return build_checker_by_name("permissions").check(History(ops))


@pytest.mark.parametrize("seed", range(5))
def test_the_workload_tells_a_correct_store_from_one_that_forgets_revocations(seed):
    verdict = simulate(seed, forgets_revocations=False)
    assert verdict.valid == "valid" and all(verdict.details.values()), verdict
    assert simulate(seed, forgets_revocations=True).summary.startswith("Unauthorized access")
