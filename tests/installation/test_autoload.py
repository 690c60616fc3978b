"""The pytest plugin loads itself for a session that uses it. Tests need the project installed by pip."""

import pytest

PYTEST = "pytest -p no:cacheprovider -p no:hypothesispytest -p no:anyio"
OWN_SEED = "def pytest_addoption(parser):\n    parser.addoption('--seed')\n"

UNTOUCHED = """
import sys
def test_theirs(request):
    assert request.config.getoption("--seed") == "theirs"
    assert request.config.getoption("--world", "undefined") == "undefined"
    assert "splitbrain._autoload" in sys.modules and "splitbrain.harness" not in sys.modules

    from splitbrain.impl.formats import durations
    assert "@pytest_ar" not in vars(durations), "pytest rewrote its assertions"
"""


def test_another_suite_gets_no_option_no_import_and_no_output(installed, tmp_path):
    (tmp_path / "conftest.py").write_text(OWN_SEED)
    (tmp_path / "test_theirs.py").write_text(UNTOUCHED)
    assert "splitbrain" not in installed(f"{PYTEST} -W error --seed=theirs").replace(str(tmp_path), "")


def test_another_suites_header_is_unchanged(installed, tmp_path):
    (tmp_path / "conftest.py").write_text("def pytest_report_header():\n    return ['one', '', 'two']\n")
    assert "\none\n\ntwo\n" in installed(PYTEST, code=5)


def test_an_unknown_option_that_is_not_ours_stays_an_error(installed):
    assert "unrecognized arguments: --nonsense" in installed(f"{PYTEST} --nonsense", code=4)


def test_a_conflict_of_options_is_one_clear_error(installed, tmp_path):
    (tmp_path / "conftest.py").write_text(OWN_SEED)
    output = installed(f"{PYTEST} --world=sim", code=4)
    assert "--world is an option of splitbrain" in output and "--seed" in output
    assert "Traceback" not in output


def test_the_fixture_loads_the_plugin_without_any_option(installed, tmp_path):
    (tmp_path / "test_ours.py").write_text(
        "import pytest\n"
        "@pytest.fixture\n"
        "def wrapped(splitbrain_promise):\n"
        "    return splitbrain_promise\n"
        "def test_first(wrapped):\n"
        "    assert callable(wrapped.run)\n"
        "def test_second(splitbrain_promise):\n"
        "    assert callable(splitbrain_promise.run)\n"
    )
    assert "6 passed" in installed(PYTEST)


@pytest.mark.parametrize(
    "arguments",
    [
        "--pyargs splitbrain.harness",
        pytest.param("test_suite.py", marks=pytest.mark.nightly),
        pytest.param("-p splitbrain.harness.plugin --pyargs splitbrain.harness", marks=pytest.mark.nightly),
    ],
)
def test_an_option_loads_the_plugin_once(arguments, installed, tmp_path):
    (tmp_path / "test_suite.py").write_text(
        "def test_ours(splitbrain_promise):\n    splitbrain_promise.run()\n"
    )
    output = installed(f"{PYTEST} {arguments} --collect-only --world=memory --system=memory --workload=set")
    assert output.count("splitbrain: memory in world memory") == 1 and "[set-none]" in output


def test_a_second_session_of_one_process_rewrites_no_assertions_either(installed, tmp_path):
    (tmp_path / "test_theirs.py").write_text(UNTOUCHED)
    (tmp_path / "conftest.py").write_text(OWN_SEED)
    program = "from pytest import main; main(['--collect-only']); raise SystemExit(main(['--seed=theirs']))"
    assert "1 passed" in installed("python -c", program)
