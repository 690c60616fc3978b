"""The limit on the number of a plan's faults."""

import pytest

from splitbrain.harness import limits
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.plan_files import load_plan
from splitbrain.harness.faults.plan_text import parse_plan

MOST = limits.PLAN_FAULTS.default


@pytest.fixture(params=["file", "line"])
def write_plan(request, tmp_path):
    def write(count):
        (file := tmp_path / "many.toml").write_text('[[faults]]\nkind="kill"\n' * count)
        return str(file) if request.param == "file" else ",".join(["kill[]"] * count)

    return write


def test_a_plan_over_the_limit_gets_one_short_error_whose_remedy_works(write_plan):
    assert len(load_plan(write_plan(MOST)).faults) == MOST
    with pytest.raises(
        NemesisError, match=r"(many.toml|--nemesis): .* 1,000 faults; .*--limit=faults="
    ) as error:
        load_plan(write_plan(MOST + 1))
    assert "kill" not in str(error.value)
    with limits.override_limits([f"faults={MOST + 1}"]):
        assert len(load_plan(write_plan(MOST + 1)).faults) == MOST + 1


def test_the_plan_of_a_stored_run_has_no_limit():
    assert len(parse_plan(",".join(["kill[]"] * (MOST + 1))).faults) == MOST + 1
