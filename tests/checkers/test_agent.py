"""The checkers of an agent: each rule accepts a correct history, and rejects one that differs slightly."""

import pytest

from splitbrain.checkers.agent.examples import Examples, compute_watch_deadline, is_match
from splitbrain.checkers.agent.registrations import Registrations
from splitbrain.checkers.agent.tokens import Tokens
from splitbrain.checkers.agent.views import Views
from splitbrain.harness.history import NEMESIS

SETTLE = 5.0
WEB = {"Name": "web", "Tags": []}


def call(at, f, key=None, value=None, result=True, node="n1", outcome="ok"):
    process = round(at * 100)
    return [(at, process, "invoke", f, value, key, node), (at + 0.01, process, outcome, f, result, key, node)]


def fault(kind, begin, end, **value):
    start, stop = f"start-{kind}", f"stop-{kind}"
    rows = [(begin, start, None), (begin, start, value), (end, stop, None), (end, stop, value | {"cut": []})]
    return [(at, NEMESIS, "info", f, one) for at, f, one in rows]


@pytest.fixture
def find(recorded):
    def find_kinds(checker, rows):
        verdict = checker.check(recorded(*sorted(rows, key=lambda row: row[0])))
        assert (verdict.valid == "invalid") == bool(verdict.evidence)
        return " ".join(one.kind for one in verdict.evidence)

    return find_kinds


def register(at, service=WEB, outcome="ok", **check):
    checks = {"ttl:s": {"notes": "a", "status": "passing", **check}} if check else {}
    return call(at, "register", "s", {"service": service, "checks": checks, "replace": True}, outcome=outcome)


def read(at, service=WEB, status=None, f="read-agent"):
    checks = {"ttl:s": {"notes": "a", "status": status, "service": ["web", []]}} if status else {}
    return call(at, f, result={"services": {"s": service} if service else {}, "checks": checks})


TAGGED = WEB | {"Tags": ["a"]}
WARN = call(3, "update", "ttl:s", {"status": "warning", "output": ""})


@pytest.mark.parametrize(
    ("rows", "kind"),
    [
        (register(1) + register(2, TAGGED) + read(3), "wrong-service"),
        (register(1) + register(2, TAGGED, "info") + read(3) + read(4, TAGGED), ""),
        (register(1) + fault("power", 2, 3, nodes=["n1"]) + read(4, None), "wrong-service"),
        (register(1) + fault("membership", 2, 3, nodes=["n1"], change="replace") + read(4, None), ""),
        (register(1) + call(2, "deregister", "s", result=False), "wrong-response"),
        (register(1, ttl=9) + register(2) + read(3, WEB, "passing"), "wrong-check"),
        (register(1, TAGGED, ttl=9) + read(3, TAGGED, "passing"), "check-without-its-service"),
        (register(1, ttl=3) + read(3, WEB, "passing") + read(4, WEB, "critical"), ""),
        (register(1, ttl=3) + read(6, WEB, "passing"), "wrong-status"),
        (register(1, ttl=3) + fault("pause", 2, 5, nodes=["n1"]) + read(6, WEB, "passing"), ""),
        (register(1, ttl=3) + WARN + read(5, WEB, "critical"), "wrong-status"),
        (register(1, ttl=3) + fault("clock", 2, 5) + read(3, WEB, "critical"), ""),
        (register(1, ttl=9) + WARN + fault("kill", 4, 5, nodes=["n1"]) + read(6, WEB, "passing"), ""),
        (
            register(1, ttl=9) + WARN + fault("kill", 4, 5, nodes=["n2"]) + read(6, WEB, "passing"),
            "wrong-status",
        ),
        (register(1, finds="critical") + read(4, WEB, "passing"), "wrong-status"),
        (register(1, ttl=3, reap=True) + read(63, WEB, "critical") + read(65, None), ""),
        (register(1, ttl=3, reap=True) + read(63, None), "wrong-service wrong-check"),
        (register(1, ttl=3, reap=True) + read(67), "wrong-service"),
        (register(9) + read(10, None, f="read-catalog"), ""),
        (register(9) + read(12, None, f="read-catalog"), "stale-catalog"),
        (register(9) + fault("partition", 8, 10, cut=[]) + read(30, None, f="read-catalog"), ""),
        (call(1, "tamper") + read(77, f="read-catalog"), ""),
        (call(1, "tamper") + read(79, f="read-catalog"), "stale-catalog"),
        (call(1, "tamper") + register(2, TAGGED) + read(9, f="read-catalog"), "stale-catalog"),
    ],
)
def test_registrations(find, rows, kind):
    assert find(Registrations(SETTLE), rows) == kind


def test_a_verdict_names_what_was_not_checked(recorded):
    assert Registrations(SETTLE).check(recorded(*call(1, "read-agent", outcome="info"))).valid == "unknown"
    assert "No reads of the catalog" in Registrations(SETTLE).check(recorded(*read(1, None))).summary


DNS = {"via": "dns", "type": "A"}
FOUND = ["NOERROR", "5 A 192.0.2.1"]


@pytest.mark.parametrize(
    ("node", "query", "result", "kind"),
    [
        ("n1", DNS, {"shown": FOUND}, ""),
        ("n2", DNS, {"shown": FOUND}, "wrong-answer"),
        ("n2", DNS, {"shown": FOUND, "indexes": [1, 2]}, ""),
        ("n1", DNS, {"shown": FOUND, "changed": True}, "unchanged-index"),
        ("n1", {"via": "health", "filter": "Service.Port == 80"}, {"shown": []}, "wrong-list"),
        ("n1", {"via": "health", "filter": ["not", "Service.Port == 80"]}, {"shown": []}, ""),
        ("client", {"via": "health"}, {"shown": []}, ""),
    ],
)
def test_views(find, node, query, result, kind):
    instance = {**WEB, "Node": "n1", "Rack": "", "ID": "s", "Address": "192.0.2.1", "Port": 80}
    result = {
        "instances": [instance | {"Checks": {"a": "warning"}}],
        "indexes": [1, 1],
        "changed": False,
    } | result
    assert (
        find(Views(SETTLE, ["n1", "n2"], ["n2"], {"web": 5}), call(1, "view", "web", query, result, node))
        == kind
    )


@pytest.mark.parametrize(
    ("at", "needs", "status", "kind"),
    [
        (1, "nothing", 200, "wrong-response"),
        (1, "nothing", 500, ""),
        (6, "nothing", 500, "failed-example"),
        (1, "settled", 200, ""),
        (6, "settled", 400, ""),
        (24, "watches", 200, ""),
        (26, "watches", 200, "failed-example"),
    ],
)
def test_examples(find, at, needs, status, kind):
    step = {"needs": needs, "request": "GET a", "expected": {"status": 400}, "observed": {"status": status}}
    assert find(Examples(SETTLE), call(at, "example", "a", result=step)) == kind


@pytest.mark.parametrize(
    ("pattern", "right", "wrong"),
    [
        ({"a": [1]}, {"a": [1], "b": 2}, {"a": [1, 1]}),
        ({"$has": {"$text": "^a"}}, ["b", "ab"], ["ba"]),
        ({"$all": [{"$size": 1}, {"$not": [1]}]}, [2], [1]),
        ({"a": {"$text": "."}}, {"a": "b"}, {}),
        ({"$range": [1, 2]}, 2, None),
    ],
)
def test_patterns(pattern, right, wrong):
    assert is_match(pattern, right) and not is_match(pattern, wrong)


def example(at, status, needs="settled", name="a", outcome="ok"):
    step = {"needs": needs, "request": "GET a", "expected": {"status": 200}, "observed": {"status": status}}
    return call(at, "example", name, result=step, outcome=outcome)


@pytest.mark.parametrize(
    ("rows", "kind"),
    [
        (example(1, 200) + example(6, 404), "failed-example"),
        (example(1, 500) + example(6, 404), ""),
        (example(1, None, "nothing", outcome="info") + example(6, 500, "nothing"), "failed-example"),
    ],
)
def test_only_the_leftovers_of_an_unfinished_run_excuse_an_example(find, rows, kind):
    assert find(Examples(SETTLE), rows) == kind


@pytest.mark.parametrize("outcome", ["fail", "info"])
def test_an_example_without_a_response_is_reported(recorded, outcome):
    history = recorded(*example(30, 200, "watches"), *example(31, None, name="b", outcome=outcome))
    assert Examples(SETTLE).check(history).details["untested"] == "No example 'b' could be checked."


def test_views_report_that_dns_never_answered(recorded):
    result = {"instances": [], "shown": [], "indexes": [1, 1], "changed": False}
    rows = call(1, "view", "web", {"via": "health"}, result) + call(2, "view", "web", DNS, outcome="fail")
    assert "DNS answers" in Views(SETTLE, ["n1"], [], {}).check(recorded(*rows)).details["untested"]


def test_the_pause_of_a_watch_grows_up_to_its_limit():
    assert [compute_watch_deadline(at) - at for at in (4, 5, 69, 70, 9999)] == [5, 20, 45, 80, 180]


def use(at, node, is_allowed=True, needed="key:read", authorizer="agent"):
    return call(at, "use", 0, result=[["GET a", needed, authorizer, is_allowed]], node=node)


REVOKE = call(10, "revoke", 0, result=False)
POLICIES = {"n1": "deny", "deny": "deny", "extend": "extend-cache", "async": "async-cache"}
CUT = fault(
    "partition", 9, 30, cut=[link for one in ("deny", "extend") for link in (["n1", one], [one, "n1"])]
)


@pytest.mark.parametrize(
    ("rows", "kind"),
    [
        (use(2, "n1", needed="key:write"), "unauthorized-access"),
        (use(2, "n1", False), ""),
        (use(7, "n1", False), "wrongful-denial"),
        (use(62, "extend"), "expired-token"),
        (fault("clock", 50, 70) + use(62, "extend"), ""),
        (call(10, "revoke", 0, result=True), "revoked-token"),
        (REVOKE + CUT + use(10.1, "n1", authorizer="quorum"), "revoked-token"),
        (REVOKE + use(12, "n1"), "late-revocation"),
        (REVOKE + use(12, "deny") + use(14, "async"), ""),
        (REVOKE + use(14, "deny"), "late-revocation"),
        (REVOKE + use(14, "async") + use(16, "async"), "late-revocation"),
        (call(10, "revoke", 0, outcome="info") + use(20, "n1") + use(21, "n1", False), ""),
        (REVOKE + CUT + use(11, "deny") + use(20, "extend"), ""),
        (CUT + use(13, "deny"), "ignored-down-policy"),
        (CUT + use(11, "extend") + use(20, "extend", False), "ignored-down-policy"),
    ],
)
def test_tokens(find, rows, kind):
    create = call(1, "create", 0, {"rights": {"key": "read"}, "scope": "", "expires": 60})
    assert find(Tokens(SETTLE, 2, ("n1",), dict.fromkeys(POLICIES, ("n1",)), POLICIES), create + rows) == kind


def test_tokens_report_that_no_request_had_to_be_allowed(recorded):
    verdict = Tokens(SETTLE, 2, ("n1",), {"n1": ("n1",)}, POLICIES).check(recorded(*use(7, "n1", False)))
    assert "wrongful denial" in verdict.details["untested"]
