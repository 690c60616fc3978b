"""Verdicts are the same with and without compiled code.

With SPLITBRAIN_COMPARE_KERNELS=1, every test of the checkers compares the kernels' calls in the same way.
"""

from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.checkers.elle.analysis import Options, analyse
from splitbrain.checkers.elle.transactions import from_history
from splitbrain.checkers.linearizability.linearizable import Linearizable
from tests.support import campaigns
from tests.support.elle.small_histories import hearsay, histories
from tests.support.kernels import compare_modes, interpret_only
from tests.support.register_histories import history_from, steps

EXAMPLES = settings(max_examples=campaigns.examples(60, 5_000))


def assert_same_verdict(check):
    with compare_modes():
        compiled = check()
    with interpret_only():
        interpreted = check()
    assert interpreted == compiled


@EXAMPLES
@given(steps(), st.booleans(), st.booleans(), st.sampled_from(["stated", "dropped", "observed"]))
def test_registers(choices, unique, cas, failed_cas):
    history = history_from(choices, unique=unique, cas=cas, keys=2)
    assert_same_verdict(lambda: Linearizable("cas-register", failed_cas).check(history))


@EXAMPLES
@given(
    st.data(),
    st.sampled_from(["list-append", "rw-register"]),
    st.sampled_from(["strict-serializable", "snapshot-isolation", "read-committed"]),
)
def test_transactions(data, workload, model):
    history = data.draw(st.one_of(histories(workload), hearsay(workload)))
    assert_same_verdict(lambda: analyse(from_history(history), workload, Options((model,))).to_verdict())
