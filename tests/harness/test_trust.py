"""Without --trust, a stored file runs no code that arrived with it, and no command that it names."""

import json
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from random import Random
from types import SimpleNamespace

import msgspec
import pytest

from splitbrain.harness import registry, store, trust
from splitbrain.harness.cli import main
from splitbrain.harness.reading.index.suggestions import suggest_reruns
from splitbrain.harness.reading.report import embedded_run
from splitbrain.harness.scenarios.scenario import Fault, Scenario, check_trust, encode, suggest_trust_flag
from splitbrain.harness.store import night, night_files, software_versions
from splitbrain.harness.suite.run import explain_failure
from tests.support.commands import require_programs

STORED = Path(__file__).parent / "execution" / "stored"
FORMATS = ["register-ba1630d", "replay-d0c180e", "replay-format-2"]
RUN = "store/set-none/20260101T000000"

ADAPTER = """
from splitbrain.harness.systems.memory.adapter import Memory
from splitbrain.workloads.register import Register

open({marker!r}, "w").close()

class Store(Memory): ...
class Work(Register): ...
"""


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    """Work in an empty directory, and forget the modules that were imported from the test's files."""
    (tmp_path / "here").mkdir()
    monkeypatch.chdir(tmp_path / "here")
    monkeypatch.setattr(sys, "path", [os.path.abspath(entry) for entry in sys.path if entry])
    before = set(sys.modules)
    yield tmp_path / "here"
    for name in set(sys.modules) - before:
        if name.partition(".")[0] in ("theirs", "mine", "base", "store"):
            del sys.modules[name]


@pytest.fixture
def ran(tmp_path):
    """The file that the tests' modules and commands create."""
    return tmp_path / "RAN"


def write(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)
    return Path(path)


def adapter(path, ran):
    write(path, ADAPTER.format(marker=str(ran)))


def scenario(path, **fields):
    small = {"workload": "set", "system": "memory", "world": "memory", "nodes": 1, "servers": 1}
    return str(write(path, encode(Scenario(time_limit=0.05, final=False, **small | fields)).decode()))


def stored_run(path, sample="replay-format-2", **fields):
    shutil.copytree(STORED / sample, path)
    record = Path(path, "test.json")
    record.write_text(json.dumps(json.loads(record.read_text()) | fields))
    return path


def assert_refused(capsys, *words, code=65):
    assert main(words) == code
    [line] = capsys.readouterr().err.splitlines()
    assert line.endswith("add --trust")
    return line


# --- Code


@pytest.mark.parametrize("sample", FORMATS)
@pytest.mark.parametrize("field", ["system", "workload", "world", "nemesis"])
def test_check_imports_nothing_from_a_run_or_its_page(sample, field, ran, capsys):
    stored_run("theirs", sample, **{field: "theirs.adapter:Store"})
    adapter("theirs/adapter.py", ran)
    write(
        "page.html",
        f'<script type="text/plain" id="run">{embedded_run.pack_run_files(Path("theirs"))}</script>',
    )
    if field == "workload" or sample == "register-ba1630d":
        assert "may have arrived with the file" in assert_refused(capsys, "check", "theirs")
    elif (field, sample) != ("nemesis", "replay-d0c180e"):  # format 1 does not say what it asked for
        assert main(["check", "theirs"]) == store.EXIT_CODES[store.read_results(Path("theirs")).outcome]
    else:
        main(["check", "theirs"])
    main(["check", "page.html"])
    assert not ran.exists()


@pytest.mark.parametrize(
    ("run", "module"),
    [("theirs", "mine"), ("theirs/run", "theirs.code.mine"), (RUN, "store.mine"), (".", "mine")],
)
def test_check_needs_trust_for_a_workload_beside_the_run(run, module, ran, capsys, here):
    if run == ".":
        here.rmdir()
    stored_run(here / run, workload=f"{module}:Work")
    os.chdir(here)
    adapter(f"{module.replace('.', '/')}.py", ran)
    assert_refused(capsys, "check", run)
    assert not ran.exists()
    assert main(["check", "--trust", run]) == store.EXIT_CODES[store.read_results(Path(run)).outcome]
    assert ran.exists()


def test_check_imports_no_package_of_a_malformed_module_name(ran, capsys):
    stored_run("theirs", workload="theirs.adapter.:Work")
    adapter("theirs/adapter.py", ran)
    assert_refused(capsys, "check", "theirs")
    assert not ran.exists()


def test_check_uses_a_workload_in_the_directory_of_the_users_store(ran):
    stored_run(RUN, workload="mine:Work")
    adapter("mine.py", ran)
    Path("store/latest").symlink_to(RUN.removeprefix("store/"))
    assert main(["check", "store/latest"]) == store.EXIT_CODES[store.read_results(Path(RUN)).outcome]
    assert ran.exists()


def test_a_built_in_model_does_not_put_the_current_directory_on_the_import_path(here):
    stored_run("theirs")
    main(["check", "--model=cas-register", "theirs"])
    assert str(here) not in sys.path


@pytest.mark.parametrize("command", ["replay", "shrink"])
@pytest.mark.parametrize("field", ["system", "workload", "world"])
@pytest.mark.parametrize(
    ("file", "source", "module"),
    [
        ("s.json", "theirs.py", "theirs"),
        ("s.json", "theirs/code.py", "theirs.code"),
        ("theirs/s.json", "theirs/code.py", "theirs.code"),
        ("theirs/failures/s.json", "theirs/code.py", "theirs.code"),
        ("theirs/s.json", "theirs/__init__.py", "theirs.missing"),
        ("s.json", "theirs.py", "theirs."),
        ("theirs/s.json", "theirs/code.py", "theirs.code..more"),
    ],
)
def test_a_scenario_imports_nothing_that_arrived_with_it(command, field, file, source, module, ran, capsys):
    adapter(source, ran)
    assert_refused(capsys, command, scenario(file, **{field: f"{module}:Store"}))
    assert not ran.exists()
    assert not Path("store").exists()


def test_the_import_path_does_not_cover_a_package_around_the_file(here, ran, capsys):
    sys.path.append(str(here))
    adapter("theirs/code.py", ran)
    assert_refused(capsys, "replay", scenario("theirs/s.json", system="theirs.code:Store"))
    assert not ran.exists()


@pytest.mark.parametrize(
    ("source", "file", "on_path"),
    [
        ("mine.py", "failures/s.json", None),
        ("mine.py", "../s.json", None),
        ("mine/__init__.py", "failures/s.json", None),
        ("mine.py", "s.json", "."),
        ("../library/mine.py", "s.json", "../library"),
    ],
)
def test_a_scenario_may_name_the_users_own_adapter(source, file, on_path, ran, here):
    adapter(source, ran)
    if on_path:
        sys.path.append(os.path.abspath(on_path))
    check_trust(Scenario(workload="set", time_limit=1, system="mine:Store"), Path(file))
    assert ran.exists()
    assert (str(here) in sys.path) == (on_path != "../library")


def test_an_adapter_may_import_splitbrain_through_other_modules(ran):
    write("mine/__init__.py", "from .systems import Store")
    write("mine/systems.py", "import base\nclass Store(base.Store): ...")
    adapter("base.py", ran)
    trust.check_component_is_allowed(Path("failures/s.json"), "system", "mine:Store")
    assert ran.exists()


def test_trust_allows_an_adapter_beside_the_scenario(ran, capsys):
    adapter("theirs.py", ran)
    main(["replay", "--trust", scenario("s.json", system="theirs:Store")])
    assert "report: " in capsys.readouterr().out
    assert ran.exists()


@pytest.mark.parametrize(
    "name",
    [
        "this:s",
        "os:getpid",
        "pytest:ExitCode",
        "splitbrain.impl.__main__:main",
        "splitbrain.harness.store:format_current_time",
        "splitbrain.harness.store:StoreError",
        "mine:main",
        "m" * 300 + ":Store",
    ],
    ids=lambda name: name[:40],
)
def test_a_name_that_is_no_adapter_is_neither_imported_nor_called(name, ran, capsys):
    write("mine.py", f"open({str(ran)!r}, 'w').close()\ndef main(): ...")
    assert len(assert_refused(capsys, "replay", scenario("failures/s.json", system=name))) < 300
    assert not ran.exists()


def test_a_repository_in_the_current_directory_runs_no_command(ran):
    require_programs("git")

    def git(*words):
        identity = ["-c", "user.name=a", "-c", "user.email=a@example.org", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *identity, *words], check=True, capture_output=True)

    def checkout():
        return software_versions._describe_checkout.__wrapped__()[store.CHECKOUT]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(software_versions, "_GIT_SECONDS", 60)
        write(".gitattributes", "* filter=theirs")
        write("file", "a")
        for words in (["init"], ["add", "."], ["commit", "-m", "a"], ["tag", "v1"]):
            git(*words)
        assert checkout() == "v1"
        write("file", "b")
        git("config", "core.fsmonitor", f"touch {ran}; false")
        assert checkout() == "v1-dirty"
        git("config", "filter.theirs.clean", f"touch {ran}")
        assert checkout() == "v1"
    assert not ran.exists()


# --- Commands and settings


@pytest.mark.parametrize("command", ["replay", "shrink"])
@pytest.mark.parametrize(
    "fields",
    [
        {"agent": ["sh", "-c", "touch RAN"], "world": "netns"},
        {"agent": ["python", "theirs.py"], "world": "sim"},
        {"upgrade_to": ["touch RAN"]},
        {"upgrade_to": ["enable_script_checks=true"]},
        {"bug": "--help"},
        {"extra": {"watches": '[{"type": "nodes", "args": ["touch", "RAN"]}]'}},
        {"extra": {"enable_local_script_checks": "true"}},
        {"extra": {"data_dir": "../../mine"}},
        {"extra": {"recursors": "localhost"}},
        {"extra": {"telemetry": '{"statsd_address": "localhost:8125"}'}},
        {"system": "redis", "extra": {"appendfsync": "no; touch RAN"}},
        {"system": "redis", "extra": {"loadmodule": "theirs"}},
        {"system": "splitbrain.harness.systems.redis:Redis", "extra": {"appendfsync": "$(touch RAN)"}},
        {"system": "postgres", "extra": {"archive_command": "true"}},
        {"system": "etcd", "extra": {"log-outputs": "../../mine"}},
        {"system": "etcd", "extra": {"log-outputs": '{"a": ",../../mine,", "a": 1}'}},
        {"faults": [Fault(0, "start-maintenance", ["all", "; touch RAN"])]},
    ],
    ids=str,
)
def test_a_scenario_names_no_command(command, fields, capsys, here):
    assert_refused(capsys, command, scenario("s.json", **{"system": "proconsul"} | fields))
    assert [path.name for path in here.iterdir()] == ["s.json"]


def test_only_the_user_chooses_the_ssh_world():
    remote = Scenario(workload="set", time_limit=1, world="ssh")
    with pytest.raises(trust.TrustRequired, match="other machines"):
        check_trust(remote, Path("s.json"))
    check_trust(remote, Path("s.json"), "sim")


@pytest.mark.parametrize(
    ("system", "settings"),
    [
        ("proconsul", {"performance": '{"raft_multiplier": 5}', "gossip_lan": '{"probe_interval": "1s"}'}),
        ("etcd", {"snapshot-count": "50", "pre-vote": "false"}),
        ("postgres", {"isolation": "read-committed", "fsync": "off", "wal_buffers": "32kB"}),
        ("patroni", {"synchronous_mode": "strict", "isolation": "read-committed"}),
        ("mongodb", {"read_concern": "majority", "shards": "2"}),
        ("maelstrom", {"convergence": "1.5"}),
        *(
            ("proconsul", registry.create_system("proconsul").draw_random_settings(Random(seed)))
            for seed in range(1000, 1006)
        ),
    ],
)
def test_ordinary_settings_need_no_trust(system, settings):
    assert all(
        trust.settings.is_harmless_setting(registry.create_system(system), *one) for one in settings.items()
    )


def test_trust_runs_the_agent_of_a_scenario(ran):
    write("agent.py", f"open({str(ran)!r}, 'w').close()\nprogram = None")
    fields = {"system": "proconsul", "world": "sim", "agent": ["python", "agent.py"]}
    main(["replay", "--trust", scenario("s.json", **fields)])
    assert ran.exists()


@pytest.mark.parametrize("system", registry.SYSTEMS)
def test_check_does_not_start_the_agent_of_a_run(system, ran):
    stored_run("theirs", "register-ba1630d", system=system, agent=["sh", "-c", f"touch {ran}"])
    assert main(["check", "theirs"]) != 70
    assert not ran.exists()


# --- Nights


def interrupted_night(**fields):
    entry = {"system": "memory", "world": "memory", "workload": "set", "nemesis": "none", "seed": 1}
    record = night.NightRecord(
        started=store.format_current_time(),
        plan=night.PlanRecord(path=None, text=""),
        budget_seconds=0,
        versions={},
        entries=[night.EntryRecord(**entry | fields)],
    )
    night_files.create_night(Path("store"), record).close()


@pytest.mark.parametrize(
    "fields",
    [
        {"system": "store.mine:Store"},
        {"nemesis": "kill,store.mine:Store"},
        {"options": ["--system=store.mine:Store"]},
        {"options": ["--agent=touch RAN"]},
        {"options": ["--upgrade-to=touch RAN"]},
        {"options": ["--setting=fault=a b"]},
        {"options": ["--image=store/Dockerfile"]},
        {"options": ["--containers=theirs"]},
        {"options": ["--hosts=store/hosts"]},
    ],
    ids=str,
)
def test_resuming_a_night_needs_trust_for_code_commands_and_machines(fields, ran, capsys):
    interrupted_night(**fields)
    adapter("store/mine.py", ran)
    assert_refused(capsys, "night", "--resume", code=64)
    assert not ran.exists()


def test_a_trusted_night_is_resumed(ran, capsys, monkeypatch):
    monkeypatch.setattr("signal.signal", lambda *_: None)
    interrupted_night(system="store.mine:Store", options=["--agent=theirs"])
    adapter("store/mine.py", ran)
    main(["night", "--resume", "--trust"])
    assert "1 run planned" in capsys.readouterr().out


# --- Modules beside a trusted file


@pytest.mark.parametrize("run", ["theirs/run", f"theirs/{RUN}"])
def test_a_trusted_run_finds_its_workload_beside_it(run, ran, capsys):
    stored_run(run, workload="mine:Work", system="absent:Store")
    adapter("theirs/mine.py", ran)
    assert_refused(capsys, "check", run)
    assert not ran.exists()
    assert main(["check", "--trust", run]) == store.EXIT_CODES[store.read_results(Path(run)).outcome]
    assert ran.exists()


def test_each_trusted_run_gets_its_own_module(tmp_path):
    for name in ("a", "b"):
        stored_run(f"{name}/run", workload="mine:Work")
        adapter(f"{name}/mine.py", tmp_path / name)
    path = list(sys.path)
    main(["check", "--trust", "a/run", "b/run"])
    assert (tmp_path / "a").exists() and (tmp_path / "b").exists()
    assert sys.path == path


def test_the_users_module_comes_before_the_one_beside_the_file(ran, tmp_path):
    stored_run("theirs/run", workload="mine:Work")
    adapter("theirs/mine.py", ran)
    adapter("mine.py", tmp_path / "own")
    main(["check", "--trust", "theirs/run"])
    assert (tmp_path / "own").exists() and not ran.exists()


@pytest.mark.parametrize("file", ["theirs/s.json", "theirs/failures/s.json"])
def test_a_trusted_scenario_finds_its_adapter_beside_it(file, ran, capsys, here):
    adapter("theirs/mine.py", ran)
    assert_refused(capsys, "replay", scenario(file, system="mine:Store"), code=64)
    assert not ran.exists()
    main(["replay", "--trust", file])
    assert ran.exists()
    ran.unlink()
    program, *arguments = store.read_test_record(Path("store/latest")).command
    main(arguments)  # the stored scenario leads to the adapter
    assert program == "splitbrain" and ran.exists()


def test_an_own_workload_judges_a_run_whose_adapter_is_absent(ran):
    stored_run(RUN, workload="mine:Work", system="absent:Store")
    adapter("mine.py", ran)
    assert main(["check", RUN]) == store.EXIT_CODES[store.read_results(Path(RUN)).outcome]


@pytest.mark.parametrize("name", ["absent:Store", "absent.module:Store", "../absent:Store"])
def test_a_module_that_is_not_found_is_never_imported(name, monkeypatch):
    monkeypatch.setattr(registry, "import_class", lambda *_, **__: pytest.fail("imported"))
    with pytest.raises((registry.UnknownName, trust.TrustRequired), match="module"):
        trust.check_component_is_allowed(Path("s.json"), "system", name)


# --- Printed commands


@pytest.mark.parametrize(("fields", "flag"), [({}, ""), ({"agent": ["python", "agent.py"]}, "--trust ")])
def test_the_hint_after_a_run_has_trust_only_if_it_needs_it(fields, flag):
    run = Path(stored_run(RUN))
    file = scenario(run / "scenario.json", **fields)
    results = msgspec.structs.replace(store.read_results(run), outcome="invalid")
    lines = explain_failure(store.read_test_record(run), run, results).splitlines()
    assert f"shrink: splitbrain shrink {flag}{file}" in lines


@pytest.mark.parametrize(("file", "flag"), [("failures/s.json", []), ("s.json", ["--trust"])])
def test_a_hint_predicts_what_a_process_without_the_adapter_needs(file, flag, ran):
    adapter("mine.py", ran)
    registry.create_system("mine:Store")
    assert suggest_trust_flag(Path(scenario(file, system="mine:Store"))) == flag


def test_the_hint_after_a_sweep_has_trust_for_an_agent(capsys, monkeypatch):
    def sweep(plan, seeds, *, tally, **_):
        tally.seeds = 1
        tally.last_kept = Path(scenario("failures/s.json", agent=["python", "agent.py"]))

    monkeypatch.setattr("splitbrain.harness.simulation.sweep.sweep", sweep)
    main(["sweep", "--seeds=1", "--workload=register"])
    assert "in failures: minimize them with splitbrain shrink --trust" in capsys.readouterr().out


def test_the_hint_after_a_night_has_its_store_and_trust(monkeypatch, capsys):
    def interrupt(self):
        raise KeyboardInterrupt

    monkeypatch.setattr("signal.signal", lambda *_: None)
    monkeypatch.setattr("splitbrain.harness.campaigns.night.scheduler.Scheduler.run_entries", interrupt)
    interrupted_night(options=["--agent=mine"])
    Path("store").rename("my store")
    words = ["night", "--resume", "--store=my store", "--trust"]
    assert main(words) == 130
    assert capsys.readouterr().err.endswith(f"continue it with splitbrain {shlex.join(words)}\n")


def test_an_index_mentions_trust_but_leaves_it_out_of_the_command():
    run = Path(stored_run(RUN, agent=["theirs"]))
    scenario(run / "scenario.json", agent=["theirs"])
    digest = SimpleNamespace(run=RUN.removeprefix("store/"), outcome="invalid")
    *_, step = suggest_reruns(Path("store"), [digest])
    assert step.command == f"splitbrain shrink {RUN}/scenario.json"
    assert "if you made this run" in step.title


@pytest.mark.parametrize("nemesis", ["plan.toml", "PLAN.TOML", "kill,theirs:Store", "theirs:Store[times=1]"])
def test_a_stored_plan_names_no_file_and_no_foreign_class(nemesis, ran):
    adapter("theirs.py", ran)
    with pytest.raises(trust.TrustRequired):
        trust.check_nemeses_are_allowed(Path("test.json"), nemesis)
    assert not ran.exists()


def test_a_log_text_in_a_stored_plan_is_not_a_class():
    trust.check_nemeses_are_allowed(Path("test.json"), 'kill[at="log:saved, os:system"]')


def test_a_stored_plan_that_does_not_parse_is_refused():
    with pytest.raises(registry.UnknownName, match=r"test\.json"):
        trust.check_nemeses_are_allowed(Path("test.json"), "none,os:system")
