"""The first screen of the index: what counts as one failure, where its links lead, and its commands."""

import html
import re
import shlex
import subprocess
from urllib.request import urlopen

import pytest

from splitbrain.harness import store
from splitbrain.harness.cli import main
from splitbrain.harness.reading import index
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.verdict import Verdict
from tests.support.commands import SPLITBRAIN, build_environment
from tests.support.recount import to_text
from tests.support.serving import served

TWO_LEADERS = (
    "--world=sim",
    "--nodes=3",
    "--nemesis=partition:leader",
    "--bug=LeadsWithoutMajority",
    "--seed=1",
)


def list_commands(page):
    found = re.findall(r'<div class="command">.*?<code>(.*?)</code>', page, re.DOTALL)
    return [*dict.fromkeys(map(html.unescape, found))]


def crash(nights, minute, *statuses):
    directory = nights.run(("set", "none", ""), "1.0", minute)
    results = store.read_results(directory)
    results.outcome = "crashed"
    results.problems = [ProblemRecord(kind="crash", message=one, node="n1", status=one) for one in statuses]
    store.write(directory / "verdicts.json", results)


@pytest.mark.parametrize(
    ("first_run", "headline"), [(["SIGSEGV", "SIGABRT"], "1 new failure"), (["SIGSEGV"], "2 new failures")]
)
def test_crashes_are_one_failure_only_if_a_run_has_both(nights, first_run, headline):
    crash(nights, 0, *first_run)
    crash(nights, 1, "SIGABRT")
    assert f"<title>{headline}:" in index.update(nights.root).read_text()


def test_each_title_leads_to_its_own_card(nights):
    nights.night("1.0", "loses writes", "reads stale")
    page = index.update(nights.root).read_text()
    links = re.findall(r'<li class="new"><a href="#([\w-]+)"><b>(.*?)</b>', page)
    assert len(links) == 2
    for target, title in links:
        assert re.search(rf'id="{target}">\s*<h3>{title} ', page)


@pytest.fixture(scope="module")
def two_leaders(tmp_path_factory):
    """A store in which one bug has broken two invariants."""
    root = tmp_path_factory.mktemp("two-leaders") / "store"
    for workload in ("register", "append"):
        main(["test", f"--store={root}", f"--workload={workload}", *TWO_LEADERS])
    return root


def test_runs_with_two_leaders_are_one_failure_that_says_so(two_leaders):
    page = (two_leaders / "index.html").read_text()
    assert "<title>1 new failure:" in page
    assert re.search(r"Two leaders: From .*? both led term", to_text(page.partition('id="failures"')[0]))


@pytest.mark.nightly
def test_the_commands_of_served_pages_work_in_another_directory(two_leaders, tmp_path, monkeypatch):
    monkeypatch.chdir(two_leaders.parent)
    with served(two_leaders) as url, urlopen(url) as response:
        commands = list_commands(response.read().decode())
    commands += list_commands((two_leaders / "latest/report.html").read_text())
    subcommands = set()
    for command in commands:
        program, subcommand, *arguments = shlex.split(command)
        assert program == "splitbrain"
        arguments += ["--runs=2"] if subcommand == "shrink" else []
        argv = [*SPLITBRAIN, subcommand, *arguments]
        done = subprocess.run(argv, cwd=tmp_path, env=build_environment(), capture_output=True, text=True)
        assert done.returncode == (1 if subcommand == "test" else 0), done.stdout + done.stderr
        subcommands.add(subcommand)
    assert subcommands == {"test", "shrink", "keep"}


@pytest.mark.nightly
def test_the_index_follows_a_night_while_it_runs(tmp_path):
    row = '[[runs]]\nsystem = "memory"\nworld = "memory"\nnemesis = "none"\nworkload = "{}"\ntime-limit = 4\n'
    (tmp_path / "night.toml").write_text(row.format("set") + row.format("register"))
    root = tmp_path / "store"
    root.mkdir()
    argv = [*SPLITBRAIN, "night", "night.toml", "--jobs=1"]
    seen = []
    with served(root) as url, subprocess.Popen(argv, cwd=tmp_path, env=build_environment()) as night:
        for _ in Polls(180, 0.2):
            with urlopen(url) as response:
                seen.append(to_text(response.read().decode()))
            if night.poll() is not None and "The plan is done" in seen[-1]:
                break
    assert any("The plan is running: 1 done" in text for text in seen)
    assert "The plan is done: 2 done" in seen[-1] and "All 2 runs were valid" in seen[-1]


def test_a_run_that_was_cut_off_has_neither_failures_nor_a_deleted_report(nights):
    directory = nights.run(("set", "none", ""), "1.0", 0)
    (directory / "report.html").unlink(missing_ok=True)
    results = store.read_results(directory)
    results.outcome = "unknown"
    results.problems = [
        ProblemRecord(kind="interrupted", message="pytest's -x ended the run", code="cut-off")
    ]
    results.verdicts = [Verdict(checker="replicas", valid="unknown", summary="The run ended too early.")]
    store.write(directory / "verdicts.json", results)
    text = to_text(index.update(nights.root).read_text())
    assert "Other reasons for the missing verdict: replicas: The run ended too early." in text
    assert "too early.." not in text
    assert "it has no report" in text
