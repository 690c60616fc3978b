"""Under a model with lagging reads, only the final reads of the first write show that data was lost."""

from types import SimpleNamespace

import pytest

from splitbrain import Exemption, Promise
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.records.declarations import Declarations
from splitbrain.harness.systems import Options
from splitbrain.workloads.register import Register


@pytest.mark.parametrize("permits_loss", [True, False])
def test_an_exemption_from_recovery_does_not_excuse_the_loss_of_the_first_write(permits_loss):
    crash = Exemption("crash", "a page", recovers=False, only_loses_writes=True, permits_loss=permits_loss)
    declared = Declarations(system_name="store", recovery_seconds=9.0, fault_seconds=4.0)
    promise = Promise("Writes last", model="sequential", unless=(crash,))
    test = SimpleNamespace(promise=promise, declared=declared, options=Options(("n1",), 1), time_limit=9.0)
    killed = {"nodes": ["n1"]}
    events = [
        *((type_, 0, "write", "kept", 1) for type_ in ("invoke", "ok")),
        *(("info", NEMESIS, f, None, one) for f in ("start-kill", "stop-kill") for one in (None, killed)),
        *((type_, 0, "read", "kept", None) for type_ in ("invoke", "ok")),
    ]
    history = History(Op(number, number * 10**9, *rest) for number, rest in enumerate(events))
    *_, kept = Register().list_requirements(test)
    assert kept.is_complete(history, history.ops[-1]) == permits_loss
