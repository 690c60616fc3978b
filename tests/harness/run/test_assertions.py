import asyncio
import json
import sys

import pytest

from splitbrain import History, Op
from splitbrain.checkers.assertions import Assertions
from splitbrain.harness.run.assertions import collect_assertions
from splitbrain.harness.store import read_results
from splitbrain.harness.worlds.node.assertion_files import POSSIBLE_LOSS
from tests.support.commands import PYTEST, ROOT, SPLITBRAIN, run

TEST = """
import pytest

@pytest.mark.splitbrain(system="node.toml")
def test_node(cluster):
    cluster.request("n2", "GET", "/break")
    cluster.restart("n2")
    cluster.wait_until(lambda: cluster.request("n2", "GET", "/"))
"""


def test_the_real_sdk_has_its_failed_assertion_reported_although_the_node_was_killed(tmp_path):
    command = f"{sys.executable} {ROOT}/tests/support/asserting_node.py"
    (tmp_path / "node.toml").write_text(f'command = "{command}"\nnodes = 2\nport = 8080\nassertions = true')
    (tmp_path / "test_node.py").write_text(TEST)
    done = run(PYTEST, tmp_path)
    assert done.returncode == 1, done.stdout
    assert "Always “the path is harmless” (" in done.stdout
    assert 'failed on n2, with {"path":"/break"}' in done.stdout
    verdicts = {one.checker: one for one in read_results(tmp_path / "store/latest").verdicts}
    assert verdicts["script"].valid == "valid"
    assert verdicts["assertions"].details["never held"] == ["a snapshot is installed"]
    assert run([*SPLITBRAIN, "check", "store/latest/report.html"], tmp_path).returncode == 1


def line(kind, condition, *, hit=True, must_hit=True, message="m"):
    fields = {
        "assert_type": kind,
        "condition": condition,
        "hit": hit,
        "must_hit": must_hit,
        "message": message,
    }
    return json.dumps({"antithesis_assert": fields}) + "\n"


def check(*contents):
    class OneNode:
        nodes = ("n1",)

        def enable_assertions(self):
            pass

        async def read_assertion_output(self, node):
            return [text.encode() for text in contents]

    value = asyncio.run(collect_assertions(OneNode()))
    events = [
        Op(0, 0, "info", "nemesis", "collect-assertions"),
        Op(1, 1, "info", "nemesis", "collect-assertions", None, value),
    ]
    return Assertions().check(History(events))


HELD = line("always", True, message="other")


@pytest.mark.parametrize(
    ("contents", "valid", "never_held"),
    [
        ([line("always", True), line("always", False)], "invalid", []),
        ([line("always", False, must_hit=False)], "invalid", []),
        ([line("reachability", False, must_hit=False)], "invalid", []),
        ([line("reachability", False, must_hit=False, hit=False)], "valid", []),
        ([line("always", False, hit=False)], "valid", ["m"]),
        ([line("reachability", True, hit=False)], "valid", ["m"]),
        ([line("sometimes", False)], "valid", ["m"]),
        ([line("sometimes", False), line("sometimes", True)], "valid", []),
        (
            [HELD + line("always", False, message="Go application under test compiled with CGO enabled")],
            "valid",
            [],
        ),
        ([HELD + '{"antithesis_setup": {}}\n{"antithesis_assert": {"mess'], "valid", []),
        ([HELD + "garbage\n"], "unknown", None),
        (['{"antithesis_sdk": {}}\n'], "unknown", None),
        ([], "unknown", None),
    ],
)
def test_each_kind_of_assertion_has_its_meaning(contents, valid, never_held):
    verdict = check(*contents)
    assert (verdict.valid, verdict.details.get("never held")) == (valid, never_held)
    assert ("untested" in verdict.details) == bool(never_held)


def test_a_run_that_ended_early_is_unknown():
    assert Assertions().check(History([])).valid == "unknown"


def test_a_failure_without_a_line_feed_counts():
    assert check(HELD, line("always", False).strip()).valid == "invalid"
    assert check(HELD, line("always", False)[:-5]).valid == "unknown"


def test_a_possible_loss_prevents_a_pass_and_hides_no_failure():
    assert check(HELD, POSSIBLE_LOSS.decode()).valid == "unknown"
    assert check(line("always", False), POSSIBLE_LOSS.decode()).valid == "invalid"


NODE = f"""
printf %s '{line("always", False, message="script").strip()}' >> "$ANTITHESIS_OUTPUT_DIR/sdk.jsonl"
: > "$ANTITHESIS_SDK_LOCAL_OUTPUT"
exec {sys.executable} {ROOT}/tests/support/asserting_node.py
"""
CLIENT = """
import json, sys
from antithesis.assertions import always

always(False, "client", {})
print('{"functions": ["read", "write"]}', flush=True)
data = {}
for request in map(json.loads, sys.stdin):
    if request["f"] == "write":
        data[request["key"]] = request["value"]
    print(json.dumps({"id": request["id"], "type": "ok", "value": data.get(request.get("key"))}), flush=True)
"""


def test_failures_of_scripts_and_of_the_client_program_are_reported(tmp_path):
    (tmp_path / "node.sh").write_text(NODE)
    (tmp_path / "client.py").write_text(CLIENT)
    (tmp_path / "node.toml").write_text(
        f'command = "sh node.sh"\nclient = "{sys.executable} client.py"\n'
        'nodes = 1\nport = 8080\npromises = ["register"]\nassertions = true'
    )
    done = run([*SPLITBRAIN, "test", "--system=node.toml", "--time-limit=0.5"], tmp_path)
    assert done.returncode == 1, done.stdout
    verdicts = {one.checker: one for one in read_results(tmp_path / "store/latest").verdicts}
    found = {one.details["kind"]: one.details["nodes"] for one in verdicts["assertions"].evidence}
    assert found == {"script": ["n1"], "client": ["the client"]}
