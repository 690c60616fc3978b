"""The pytest command that repeats a run."""

import pytest

from splitbrain.harness.options import rerun


@pytest.mark.parametrize(
    ("typed", "kept"),
    [
        (["harness/", "-k", "agents", "-x"], ["harness/", "-x"]),
        (["-kagents", "harness/"], ["harness/"]),
        (["-xk", "agents or raft", "harness/"], ["-x", "harness/"]),
        (["harness/test_promises.py::test_promise[agents-partition]"], ["harness/test_promises.py"]),
        (
            ["test_shop.py::test_order[kill]", "--keep-duplicates"],
            ["test_shop.py::test_order[kill]", "--keep-duplicates"],
        ),
    ],
)
def test_the_command_selects_no_test_by_a_name_that_the_rerun_lacks(typed, kept):
    program = rerun.reconstruct_pytest_command([], load_plugin=False)
    assert rerun.reconstruct_pytest_command(typed, load_plugin=False) == [*program, *kept]
