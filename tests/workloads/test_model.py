"""A `ModelWorkload` exercises its rules, survives faults, and reads every instance at the end."""

import asyncio
import re
import subprocess
import sys
from collections import Counter
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from splitbrain import ModelWorkload, Op, Operation, SetupError, StateMachine, rule
from splitbrain.checkers.state_machine.execution import State
from splitbrain.checkers.state_machine.machine import list_rules
from splitbrain.harness import store
from splitbrain.harness.generator import Context
from splitbrain.harness.registry import UnknownName
from splitbrain.harness.scenarios.scenario import simulate
from splitbrain.harness.simulation.seeds import SweepPlan, run_seed_with_history
from splitbrain.workloads._model_generator import LIST_KEYS, OPEN_WRITES_MAX, ModelGenerator
from splitbrain.workloads.consul_model.api import ConsulApi
from splitbrain.workloads.consul_model.requests import DNS_QUESTIONS, HTTP_REQUESTS
from tests.support.recordings import CONSUL, needs_consul

RULES = list_rules(ConsulApi)


def run(**options):
    plan = SweepPlan(**{"workloads": ("model",), "nodes": 1, "servers": 1, "nemesis": "none"} | options)
    result, played = run_seed_with_history(plan, "model", 1)
    assert result.outcome == "valid", result.summary
    return played


def test_each_rule_has_a_request():
    assert RULES.keys() == HTTP_REQUESTS.keys() | DNS_QUESTIONS.keys()


def test_each_instance_gets_each_final_read_and_a_replay_has_the_same_history():
    played = run(rate=200, time_limit=1)
    ops = played.history.ops
    listed = next(op.index for op in ops if op.f == LIST_KEYS)
    final = {(op.key, op.f) for op in ops[listed + 2 :] if op.type == "ok"}
    keys = {op.key for op in ops[:listed]} - {None}
    assert len(keys) > 1
    assert final == {(key, f) for key in keys for f, one in RULES.items() if one.final}
    assert simulate(played.scenario).history.ops == ops


@pytest.mark.nightly
def test_without_faults_every_request_gets_a_response_that_the_model_knows():
    ops = [op for op in run(rate=400, time_limit=20).history.ops if op.key is not None]
    assert [op for op in ops if op.error] == []
    assert {op.f for op in ops if op.type == "ok" and "body" in op.value} == RULES.keys() - {"send_malformed"}


def test_an_instance_gets_few_writes_with_an_unknown_outcome():
    generator, context = ModelGenerator(State.capture(ConsulApi()), 100, seed=0), Context.initial(1)
    context, unknown = context.restrict_to_threads(1), Counter()
    for index in range(0, 400, 2):
        operation, generator = generator.op(context)
        is_write = operation.key is not None and not RULES[operation.f].read_only
        unknown[operation.key] += is_write
        for at, kind in enumerate(("invoke", "info" if is_write else "ok"), index):
            generator = generator.update(context, Op(at, at, kind, 0, operation.f, operation.key))
    assert max(unknown.values()) == OPEN_WRITES_MAX


@pytest.mark.parametrize(("model", "message"), [(None, "set `model`"), (StateMachine, "no final read")])
def test_an_incomplete_workload_is_refused(model, message):
    with pytest.raises(UnknownName, match=message):
        type("Mine", (ModelWorkload,), {"model": model})()


class EchoModel(StateMachine):
    @rule(text=["a"], final=True)
    def echo(self, text=""):
        return text


class Echo(ModelWorkload):
    name = "echo-model"
    model = EchoModel

    async def open_client(self, test, cluster, node):
        return SimpleNamespace(**self.methods)


async def echo_without_prefix(text):
    return text


async def echo_bytes(prefix, text):
    return [text.encode()]


@pytest.mark.parametrize(
    ("methods", "error", "message"),
    [
        ({}, SetupError, "needs the method `echo(self, prefix, text)`"),
        ({"echo": echo_without_prefix}, SetupError, "needs the method `echo(self, prefix, text)`"),
        ({"echo": echo_bytes}, TypeError, "returned bytes: decode them"),
    ],
)
def test_a_mistake_in_the_client_names_its_remedy(methods, error, message):
    async def call():
        workload = Echo()
        workload.methods = methods
        client = await workload.open(Mock(spec=["require_methods"], resumption=None), Mock(spec=[]), "n1")
        await client.invoke(Operation("echo", {"text": "a"}, 0))

    with pytest.raises(error, match=re.escape(message)):
        asyncio.run(call())


@needs_consul
@pytest.mark.nightly
def test_consul_matches_the_model_under_partitions(tmp_path):
    options = "--system=consul", f"--agent={CONSUL}", "--workload=model", "--nemesis=partition", "--nodes=3"
    command = sys.executable, "-m", "splitbrain.harness.cli", "test", *options, f"--store={tmp_path}"
    output = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    assert store.read_results(tmp_path / "latest").outcome == "valid", output
