"""The pytest plugin loads itself for a session that uses it. Tests need the project installed by pip."""

import pytest

PYTEST = "pytest -p no:cacheprovider -p no:hypothesispytest -p no:anyio"
OWN_SEED = "def pytest_addoption(parser):\n    parser.addoption('--seed')\n"

UNTOUCHED = """
import sys
def test_theirs(request):
    assert request.config.getoption("--seed") == "theirs"
    assert request.config.getoption("--world", "undefined") == "undefined"
    assert "splitbrain._compat.autoload" in sys.modules and "splitbrain.harness" not in sys.modules

    from splitbrain.impl.formats import durations
    assert "@pytest_ar" not in vars(durations), "pytest rewrote its assertions"
"""


def test_another_suite_gets_no_option_no_import_and_no_output(run, tmp_path):
    (tmp_path / "conftest.py").write_text(OWN_SEED)
    (tmp_path / "test_theirs.py").write_text(UNTOUCHED)
    assert "splitbrain" not in run(f"{PYTEST} -W error --seed=theirs").replace(str(tmp_path), "")


def test_another_suites_header_is_unchanged(run, tmp_path):
    (tmp_path / "conftest.py").write_text("def pytest_report_header():\n    return ['one', '', 'two']\n")
    assert "\none\n\ntwo\n" in run(PYTEST, code=5)


def test_an_unknown_option_that_is_not_ours_stays_an_error(run):
    assert "unrecognized arguments: --nonsense" in run(f"{PYTEST} --nonsense", code=4)


def test_a_conflict_of_options_is_one_clear_error(run, tmp_path):
    (tmp_path / "conftest.py").write_text(OWN_SEED)
    output = run(f"{PYTEST} --world=sim", code=4)
    assert "--world is an option of splitbrain" in output and "--seed" in output
    assert "Traceback" not in output


def test_the_fixture_loads_the_plugin_without_any_option(run, tmp_path):
    (tmp_path / "test_ours.py").write_text(
        "import pytest\n"
        "@pytest.fixture\n"
        "def wrapped(splitbrain_promise):\n"
        "    return splitbrain_promise\n"
        "def test_first(wrapped):\n"
        "    assert callable(wrapped.keep)\n"
        "def test_second(splitbrain_promise):\n"
        "    assert callable(splitbrain_promise.keep)\n"
    )
    assert "6 passed" in run(PYTEST)


@pytest.mark.parametrize(
    "arguments",
    [
        "--pyargs harness",
        pytest.param("test_suite.py", marks=pytest.mark.nightly),
        pytest.param("-p harness.plugin --pyargs harness", marks=pytest.mark.nightly),
    ],
)
def test_an_option_loads_the_plugin_once(arguments, programs, run):
    output = run(f"{PYTEST} {arguments} --collect-only --world=memory --system=memory --workload=set")
    assert output.count("splitbrain: memory in world memory") == 1 and "[set-none]" in output


def test_the_plugin_has_its_old_names_when_pytest_loads_it(run, tmp_path):
    (tmp_path / "test_ours.py").write_text(
        "from splitbrain.harness import options, plugin\n"
        "def test_name():\n"
        "    assert plugin.NIGHTLY is options.NIGHTLY\n"
    )
    assert "1 passed" in run(f"{PYTEST} -p splitbrain.harness.plugin")
