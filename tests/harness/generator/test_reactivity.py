"""The run loop omits updates only for generators that ignore them."""

from functools import partial
from itertools import product

import pytest

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation
from splitbrain.harness.generator.core import GeneratorWrapper, PassiveWrapper, is_reactive
from splitbrain.harness.run.recovery import _OneAtATime
from tests.support.simulated_systems import simulate_mixed_outcomes

READS = gen.repeat(Operation("read"))
PASSIVE = [
    gen.clients,
    gen.repeat,
    gen.synchronize,
    gen.validate,
    partial(gen.any_of, READS),
    partial(gen.delay, 1),
    partial(gen.filter_operations, bool),
    partial(gen.limit, 9),
    partial(gen.process_limit, 9),
    partial(gen.rename_operations, {}),
    partial(gen.stagger, 1),
    partial(gen.time_limit, 9),
    partial(gen.with_own_random_stream, "name"),
    lambda source: _OneAtATime(gen.validate(source), lambda: True),
]


class UsersWrapper(GeneratorWrapper, frozen=True):
    def op(self, context):
        return gen.until_ok(self.source).op(context)


def test_every_passive_wrapper_is_listed():
    assert set(PassiveWrapper.__subclasses__()) <= {type(wrap(READS)) for wrap in PASSIVE}


def test_an_unreactive_generator_stays_so_and_ignores_every_event():
    def update(source, context, event):
        assert not is_reactive(source) and source.update(context, event) is source
        return source

    for outer, inner, leaf in product(PASSIVE, PASSIVE, (READS, gen.mix(gen.until_ok(READS)))):
        assert simulate_mixed_outcomes(gen.limit(6, gen.on_update(update, outer(inner(leaf)))))


@pytest.mark.parametrize(
    "source",
    [
        gen.until_ok(READS),
        gen.concurrency_limit(1, READS),
        UsersWrapper(READS),
        [Operation("write"), gen.until_ok(READS)],
        lambda: gen.until_ok(READS),
    ],
)
def test_a_source_that_may_ever_react_makes_its_wrappers_reactive(source):
    assert all(is_reactive(outer(inner(source))) for outer, inner in product(PASSIVE, PASSIVE))
