"""Runs the commands of the repository's nightly workflow and of docs/examples/nightly, as a server would."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sysconfig
import tomllib
from html import unescape
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import unquote, urlsplit

import pytest
import yaml

from splitbrain.harness.campaigns.hunt.checklist import read_last_tried
from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.store import list_runs, night, night_files
from splitbrain.workloads import get_workload_class_paths
from tests.docs.ci_examples import EXAMPLES, STORE, list_published_patterns, upload
from tests.support import tally
from tests.support.leaks import find_leaks, read_public_files

WORKFLOW = Path(__file__).parents[2] / ".github" / "workflows" / "night.yml"
SPLITBRAIN = Path(sysconfig.get_path("scripts")) / "splitbrain"

NIGHT = """
[[runs]]
system = "memory"
world = "memory"
workload = "set"
time-limit = 1
setting = "fault=lose-writes"
"""


@pytest.fixture
def environment(tmp_path: Path) -> dict[str, str]:
    """That of a job in whose folder there is a plan, on a machine that has everything already."""
    tools = tmp_path / "tools"
    tools.mkdir()
    for name in ("sudo", "apt-get", "pip"):
        (tools / name).write_text("#!/bin/sh\n")
        (tools / name).chmod(0o755)
    (tools / "splitbrain").symlink_to(SPLITBRAIN)
    (tmp_path / "night.toml").write_text(NIGHT)
    return {"PATH": f"{tools}:/usr/bin:/bin", "HOME": os.environ["HOME"]}


def shell(command: str, cwd: Path, env: dict[str, str], *, shell: str = "bash") -> tuple[int, str]:
    done = subprocess.run(
        [shell, "-ec", command], cwd=cwd, env=env, capture_output=True, text=True, check=False, timeout=600
    )
    return done.returncode, done.stdout + done.stderr


def run_workflow(
    file: Path, directory: Path, environment: dict[str, str], options: str = ""
) -> dict[str, int]:
    """Run a job's steps as GitHub does, and return the exit codes of those that fail.

    The job's summary is `told.md`, and its artifact `artifact/`. Only the cache remains of the store.
    """
    failed: dict[str, int] = {}
    (directory / "told.md").write_text("")
    shutil.rmtree(directory / "artifact", ignore_errors=True)
    for step in yaml.safe_load(file.read_text())["jobs"]["night"]["steps"]:
        assert not failed or step["if"] == "always()", "a night that fails is to be kept, too"
        if "run" in step:
            own = {
                name: {"${{ inputs.options }}": options}[text] for name, text in step.get("env", {}).items()
            }
            code, output = shell(
                step["run"], directory, {**environment, **own, "GITHUB_STEP_SUMMARY": "told.md"}
            )
            print(output)
            if code:
                failed[step["name"]] = code
        elif step["uses"].startswith("actions/upload-artifact@"):
            upload(file, directory)
    keep_only_cache(file, directory)
    return failed


def keep_only_cache(job: Path, directory: Path) -> None:
    """Replace the store by what the job caches for the next night."""
    with TemporaryDirectory(dir=directory) as runner:
        (directory / STORE).rename(Path(runner, STORE))
        upload(job, Path(runner))
        Path(runner, "artifact").rename(directory / STORE)


def check_links(artifact: Path) -> None:
    """Check that every link of every page leads to a file and an anchor, and that every report has a link."""
    targets = set()
    for page in artifact.rglob("*.html"):
        markup = re.sub(r"<script.*?</script>", "", page.read_text(), flags=re.DOTALL)
        for link in (urlsplit(unescape(url)) for url in re.findall(r' (?:href|src)="([^"]*)"', markup)):
            if not link.scheme:
                target = (page.parent / unquote(link.path or page.name)).resolve()
                assert target.is_file() and target.is_relative_to(artifact.resolve()), (page, link)
                assert not link.fragment or f'id="{link.fragment}"' in target.read_text(), (page, link)
                if link.path:
                    targets.add(target)
    reports = {*artifact.resolve().rglob("report.html")}
    assert reports and reports <= targets


@pytest.mark.nightly
def test_our_workflow_publishes_a_night_that_fails_and_never_the_last_nights_summary(
    tmp_path: Path, environment: dict[str, str]
) -> None:
    options = "--system=memory --world=memory --workload=set --nemesis=none --time-limit=1"
    assert run_workflow(WORKFLOW, tmp_path, environment, f"{options} --setting=fault=lose-writes") == {
        "Night": 1
    }
    assert "Acknowledged writes were lost" in (tmp_path / "told.md").read_text()
    assert {file.name for file in (tmp_path / "artifact").rglob("*.*")} == {
        "index.html",
        "summary.md",
        "junit.xml",
        "report.html",
        "issue.md",
        "runs.jsonl",
        "night.public.json",
        "splitbrain-store.txt",
    }
    check_links(tmp_path / "artifact")
    assert run_workflow(WORKFLOW, tmp_path, environment, "--nodes=many") == {"Night": 64}
    assert (tmp_path / "told.md").read_text().startswith("### ❌ The night did not start")


@pytest.mark.nightly
def test_our_workflow_begins_with_the_claims_each_night(tmp_path: Path, environment: dict[str, str]) -> None:
    options = "--world=sim --workload=register --budget=15s --jobs=1 --seed=1"
    for bug, failed, result in (
        ("", {}, "✅ held"),
        ("--bug=ReadsWithoutQuorum", {"Night": 1}, "❌ test failed"),
    ):
        assert run_workflow(WORKFLOW, tmp_path, environment, f"{options} {bug}") == failed
        assert f"linearizable. | {result}" in (tmp_path / "told.md").read_text()
        check_links(tmp_path / "artifact")
    assert len([*tmp_path.glob("artifact/nights/*/index.html")]) == 2


@pytest.mark.nightly
def test_the_job_for_github_keeps_and_tells_a_night_that_fails(
    tmp_path: Path, environment: dict[str, str]
) -> None:
    assert run_workflow(EXAMPLES / "github.yml", tmp_path, environment) == {"Night": 1}
    assert "Acknowledged writes were lost" in (tmp_path / "told.md").read_text()
    check_links(tmp_path / "artifact")


@pytest.mark.nightly
def test_the_job_for_gitlab_leaves_its_artifacts_where_it_says(
    tmp_path: Path, environment: dict[str, str]
) -> None:
    job = yaml.safe_load((EXAMPLES / "gitlab.yml").read_text())["night"]
    for command in [*job["before_script"], *job["script"][:-1]]:
        assert shell(command, tmp_path, environment)[0] == 0
    assert shell(job["script"][-1], tmp_path, environment)[0] == 1
    assert (tmp_path / job["artifacts"]["reports"]["junit"]).exists()
    unused = [path for path in job["artifacts"]["paths"] if not any(tmp_path.glob(path))]
    assert all(re.search("/(places|hunts|portability|issues)/", path) for path in unused)
    assert len(list_runs(tmp_path / STORE)) == 2


@pytest.mark.nightly
def test_cron_sends_mail_only_when_something_failed(tmp_path: Path, environment: dict[str, str]) -> None:
    (line,) = (line for line in (EXAMPLES / "crontab").read_text().splitlines() if line[:1].isdigit())
    command = line.split(maxsplit=5)[5]
    assert "%" not in command, "cron makes a line break of it"
    folder = tmp_path / "night"
    (folder / ".venv" / "bin").mkdir(parents=True)
    (folder / ".venv" / "bin" / "splitbrain").symlink_to(SPLITBRAIN)
    as_cron = {"HOME": str(tmp_path), "PATH": "/usr/bin:/bin"}
    (folder / "night.toml").write_text(NIGHT)
    assert "Acknowledged writes were lost" in shell(command, tmp_path, as_cron, shell="sh")[1]
    (folder / "night.toml").write_text(NIGHT.replace('setting = "fault=lose-writes"', ""))
    assert shell(command, tmp_path, as_cron, shell="sh") == (0, "")


def test_all_jobs_publish_and_cache_the_same_files() -> None:
    jobs = (WORKFLOW, EXAMPLES / "github.yml", EXAMPLES / "gitlab.yml")
    assert len({tuple(list_published_patterns(job)) for job in jobs}) == 1


def test_gitlab_stops_a_night_while_it_can_still_publish() -> None:
    job = yaml.safe_load((EXAMPLES / "gitlab.yml").read_text())["night"]
    assert (job["variables"]["RUNNER_SCRIPT_TIMEOUT"], job["timeout"]) == ("110m", "2 hours")


def test_a_night_with_only_the_cache_is_compared_with_the_last(
    tmp_path: Path, environment: dict[str, str]
) -> None:
    (tmp_path / "night.toml").write_text(NIGHT)
    root, command = tmp_path / STORE, f"splitbrain night night.toml --store={STORE}"
    assert shell(command, tmp_path, environment)[0] == 1
    assert "1 new failure" in (root / "summary.md").read_text()
    keep_only_cache(WORKFLOW, tmp_path)
    code, output = shell(f"splitbrain night --resume --store={STORE}", tmp_path, environment)
    assert code == 64 and "resuming needs the private file night.json" in output
    assert shell(command, tmp_path, environment)[0] == 1
    assert "1 unresolved failure" in (root / "summary.md").read_text()
    [second], [first] = (record.entries for record in night_files.read_recent_nights(root))
    assert (second.priority, second.seed) == (night.FAILED_BEFORE, first.seed)
    assert shell(f"splitbrain clean {STORE} --all", tmp_path, environment)[0] == 0
    assert {file.name for file in root.rglob("*.*")} <= {".gitignore", "splitbrain-store.txt"}


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
def test_a_hunt_with_only_the_cache_continues_its_table(tmp_path: Path, environment: dict[str, str]) -> None:
    shutil.copy(tally.__file__, tmp_path)
    system = tally.SYSTEM_FILE.replace("[http]", 'env = { BROKER = "{BROKER}" }\n[http]')
    (tmp_path / "tally.toml").write_text(f'{system}\n[settings]\nBROKER = "amqp://mq"\n')
    hunt = 'system = "tally.toml"\nsetting = "BROKER=amqp://u:swordfish@mq"\nbudget = "3min"\ntrials = 2'
    (tmp_path / "night.toml").write_text(f'[[hunts]]\n{hunt}\nchecklist = "only"')
    cells = []
    for _ in range(2):
        print(shell(f"splitbrain night night.toml --store={STORE}", tmp_path, environment)[1])
        [record] = night_files.read_hunts(night_files.list_nights(tmp_path / STORE)[0])
        cells.append({entry.cell for entry in record.entries if entry.cell})
        keep_only_cache(WORKFLOW, tmp_path)
        assert not find_leaks(read_public_files(tmp_path / STORE), "swordfish")
    assert record.hunt and cells[0] and cells[1] - cells[0]
    tried = read_last_tried(tmp_path / STORE, record.hunt)
    assert {cell for cell, at in tried.items() if at} == cells[0] | cells[1]


def test_their_plan_can_be_read() -> None:
    assert len(plan.read(EXAMPLES / "night.toml", [], seed=0).entries) > len(get_workload_class_paths())


@pytest.mark.parametrize("file", [EXAMPLES / "night.toml", EXAMPLES.parent / "etcd" / "night.toml"])
def test_their_plans_have_the_tests_of_the_tutorial(file: Path) -> None:
    [table] = plan.read(file, [], seed=0).tests
    [path] = table.test.paths
    assert Path(path).samefile(EXAMPLES.parent / "etcd" / "test_etcd.py")


def test_their_plan_has_real_processes_by_default_and_a_sweep() -> None:
    tables = tomllib.loads((EXAMPLES / "night.toml").read_text())["runs"]
    assert [table.get("world") for table in tables] == [None, "sim"]
