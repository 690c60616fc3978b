"""Another project's program gets findings, and hides none of the failures of the user's own."""

import json
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from splitbrain.harness import store
from splitbrain.harness.campaigns.hunt.images import ImageShare
from splitbrain.harness.campaigns.hunt.places import PlaceSearch
from splitbrain.harness.campaigns.hunt.session import create_hunt_record
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.campaigns.night.plan import PlanError
from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.judgement import judge_run
from splitbrain.harness.reading.judge.third_party import BACK, DOWN
from splitbrain.harness.records.exits import ExitRecord
from splitbrain.harness.records.options import Options, Roles
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.store.coverage import collect_findings
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.systems.described.system import create_system_from_file
from splitbrain.harness.test import Environment
from splitbrain.harness.verdict import OUTAGE_PROVEN_AT, Evidence, Verdict
from splitbrain.nemesis.targets import spare_nodes
from tests.support.commands import SPLITBRAIN, get_only_run, run, run_test
from tests.support.privileges import require_fuse

SHOP = """
requests_to = ["api"]
port = 8080
rate = 10
recovery = "4s"
settings = { DB = ["correct"], API = ["correct"] }
logs.fail = ["ALARM"]
operations.add = { request = "POST /{id}" }
checks.within = "1s"
checks.stored = { request = "GET /", at_least_once = "add" }
service.db.command = "python3 -S {here}/third_party_shop.py db {DB} {data}"
service.db.port = 8080
service.api.command = "python3 -S {here}/third_party_shop.py api {API} {data} {db}"
"""
MARKED = "service.db.third_party = true\n"
PROXY = """
service.proxy.command = "python3 -S {here}/third_party_shop.py proxy correct {data} {api}"
service.proxy.third_party = true
service.api.port = 8080
"""
WORKER = """
service.db.restart = "always"
service.worker.command = "python3 -S {here}/third_party_shop.py worker MODE {data} {db}"
service.worker.restart = "always"
"""
MAILER = 'service.mailer.command = "sleep 600"\n'
KILL = "kill:db[start=1 duration=1 times=1]"
STAYED_DOWN, CRASHED = (f"The third-party service db {what}" for what in ("stayed down", "crashed"))


def crash(node, at, code="exited", exits=()):
    return ProblemRecord(kind="crash", message=f"{node} ended", at=at, node=node, code=code, exits=exits)


def violation(kind, checker="invariant", **fields):
    evidence = [Evidence(kind=kind, summary=kind)]
    return Verdict(checker=checker, valid="invalid", summary=kind, evidence=evidence, **fields)


WAITING = ExitRecord(at=2, is_covered=True, is_orderly=True, disturbance="during a kill", has_come_back=False)
OUTAGE = ProblemRecord(kind="recovery", message="no operation succeeded", node="api", code="not-serving")


@pytest.mark.parametrize(
    ("other", "if_down", "if_back"),
    [
        (None, "unknown", "valid"),
        (OUTAGE, "unknown", "unknown"),
        (violation("errors", outcome="liveness"), "unknown", "unknown"),
        (
            violation("errors", outcome="liveness", details={OUTAGE_PROVEN_AT: 3}),
            "no liveness",
            "no liveness",
        ),
        (crash("api", 6), "unknown", "unknown"),
        (crash("api", 2), "crashed", "crashed"),
        (crash("api", 2, exits=(WAITING,)), "unknown", "unknown"),
        (crash("api", 2, exits=(ExitRecord(at=2), ExitRecord(at=6))), "crashed", "crashed"),
        (crash("api", 4, exits=(ExitRecord(at=4, is_covered=True, is_orderly=True),)), "unknown", "unknown"),
        (crash("api", 4, exits=(ExitRecord(at=4, is_orderly=True),)), "crashed", "crashed"),
        (crash("api", 4, exits=(ExitRecord(at=4, is_covered=True),)), "crashed", "crashed"),
        (violation("missing"), "unknown", "invalid"),
        (violation("duplicated"), "invalid", "invalid"),
        (violation("lost", "set-full"), "invalid", "invalid"),
    ],
)
def test_its_failure_puts_in_doubt_only_what_it_can_have_caused(other, if_down, if_back):
    verdicts = [Verdict(checker="own", valid="valid", summary=""), *[other] * isinstance(other, Verdict)]
    for code, title, outcome in ((DOWN, STAYED_DOWN, if_down), (BACK, CRASHED, if_back)):
        problems = [crash("db-1", 5, code), *[other] * isinstance(other, ProblemRecord)]
        results = judge_run(History([]), verdicts, problems)
        assert (results.outcome, [*collect_findings(results.verdicts)]) == (outcome, [title])
        assert judge_run(History([]), verdicts, results.problems).outcome == outcome
        if (code, outcome) == (DOWN, "unknown"):
            assert "db-1" in results.summary and "A third-party service failed" in list_keys(results)[0]


def test_an_orderly_exit_well_before_its_crash_counts():
    own = crash("api", 2, exits=(ExitRecord(at=2, is_covered=True, is_orderly=True),))
    assert judge_run(History([]), [], [own, crash("db", 8, BACK)]).outcome == "crashed"


def test_its_finding_is_no_evidence_for_a_pass():
    assert judge_run(History([]), [], [crash("db", 5, BACK)]).outcome == "unknown"


def build_space(directory, text, *options):
    (file := directory / "shop.toml").write_text(text)
    return build_trial_space([f"--system={file}", "--world=netns", *options], is_local=False)


@pytest.mark.parametrize(("keys", "aimed"), [("", ["db", "api"]), (MARKED, ["api"])])
def test_only_faults_that_are_not_aimed_choose_it(tmp_path, keys, aimed):
    space = build_space(tmp_path, SHOP + keys)
    places = PlaceSearch(space, create_hunt_record(space, 300, 1, None), tmp_path, print)
    nodes, system = ("db", "api"), create_system_from_file(str(tmp_path / "shop.toml"))
    assert [node for node in nodes if places._is_learnable(f"log:ready @{node}")] == aimed
    options = Options(nodes, 2, roles=Roles({node: (node,) for node in nodes}))
    environment = Environment(SimpleNamespace(nodes=nodes), system, options, None)
    for kind in ("syscall", "crash-point"):
        assert spare_nodes(environment, kind).spared == {*nodes} - {*aimed}
    for kind in ("kill", "pause", "partition", "power", "request"):
        assert not spare_nodes(environment, kind).spared


def test_a_hunt_of_only_third_parties_has_no_images_or_aimed_crashes(tmp_path):
    require_fuse()
    space = build_space(tmp_path, 'services = ["db"]' + SHOP + MARKED)
    absent = ImageShare(space, create_hunt_record(space, 300, 1, None)).explain_absence()
    assert "--nemesis" in absent["crash-images"] and "third-party" in space.left_out["crash-point"]


@pytest.mark.parametrize("word", ["api", "pwer"])
def test_images_name_only_a_third_party(tmp_path, word):
    with pytest.raises(PlanError, match=f"crash-images has no '{word}'"):
        build_space(tmp_path, SHOP + MARKED, f"--nemesis=crash-images:{word}")


def run_shop(directory, text, db, api, nemesis):
    shutil.copy(Path(__file__).with_name("third_party_shop.py"), directory)
    (directory / "shop.toml").write_text(text)
    words = f"--setting=DB={db}", f"--setting=API={api}", f"--nemesis={nemesis}", "--time-limit=3"
    found = get_only_run(run_test(directory, "--system=shop.toml", *words))
    again = json.loads(run([*SPLITBRAIN, "check", "--json", found["path"]], directory).stdout)["runs"][0]
    assert again["outcome"] == found["outcome"] or "crash-images" in nemesis
    return store.read_results(directory / found["path"])


@pytest.mark.nightly(keep=1)
@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize(
    ("keys", "db", "api", "outcome"),
    [
        (MARKED, "shouts", "correct", "valid"),
        (MARKED, "refuses", "correct", "unknown"),
        (MARKED, "hangs", "correct", "unknown"),
        (MARKED + 'service.api.restart = "always"', "refuses", "exits", "unknown"),
        (MARKED, "refuses", "exits", "crashed"),
        (MARKED, "correct", "correct", "valid"),
        (MARKED, "forgets", "correct", "invalid"),
        (MARKED, "correct", "stuck", "no liveness"),
        (MARKED + PROXY, "correct", "stuck", "no liveness"),
        (MARKED, "shouts", "shouts", "invalid"),
        ("", "shouts", "correct", "invalid"),
        ("", "refuses", "correct", "crashed"),
        ("", "hangs", "correct", "no liveness"),
        ("", "correct", "stuck", "no liveness"),
    ],
)
def test_a_kill_of_the_database(tmp_path, keys, db, api, outcome):
    text = SHOP.replace('["api"]', '["proxy"]') if PROXY in keys else SHOP
    results = run_shop(tmp_path, text + keys, db, api, KILL)
    stays_down = db in ("refuses", "hangs")
    assert results.outcome == outcome, results.summary
    assert (STAYED_DOWN in collect_findings(results.verdicts)) == (stays_down and bool(keys))
    assert ("service.db.third_party = true" in results.summary) == (stays_down and not keys)
    if stays_down and not keys:
        assert "service.db.third_party = true" in (tmp_path / "store/latest/issue.md").read_text()
    assert bool(results.log_findings) == (db == "shouts" and bool(keys))


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize(
    ("db", "api", "outcome"), [("hangs", "correct", "unknown"), ("correct", "stuck", "no liveness")]
)
def test_its_place_below_an_own_service_changes_nothing(tmp_path, db, api, outcome):
    results = run_shop(tmp_path, MAILER + SHOP + MARKED, db, api, KILL)
    assert results.outcome == outcome, results.summary


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize(("worker", "outcome"), [("correct", "valid"), ("stuck", "unknown")])
def test_a_worker_has_to_recover_from_its_crash(tmp_path, worker, outcome):
    text = SHOP.replace('"4s"', '"12s"') + MARKED + WORKER.replace("MODE", worker)  # longer than the run
    results = run_shop(tmp_path, text, "crashes", "correct", "none")
    assert results.outcome == outcome, results.summary
    assert CRASHED in collect_findings(results.verdicts)


@pytest.mark.nightly
@pytest.mark.timeout(900)
@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize(
    ("db", "api", "images", "outcome", "text"),
    [
        ("correct", "correct", "", "unknown", "--nemesis=crash-images:db"),
        ("correct", "audits", "", "valid", "What db had only in memory"),
        ("correct", "correct", ":db", "valid", "a node was started alone"),
        ("refuses", "correct", ":db:kill", "unknown", STAYED_DOWN),
        ("forgets", "correct", ":db:kill", "invalid", "stored"),
    ],
)
def test_images_crash_it_only_if_they_name_it(tmp_path, db, api, images, outcome, text):
    require_fuse()
    results = run_shop(tmp_path, SHOP + MARKED, db, api, f"crash-images{images}[duration=5]")
    assert results.outcome == outcome, results.summary
    findings = collect_findings(results.verdicts)
    assert text in " ".join([results.summary, *results.tested, *results.untested, *findings])
