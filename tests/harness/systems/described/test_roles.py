"""Which services get requests and faults. Nothing here starts a process."""

from dataclasses import replace

import msgspec
import pytest

from splitbrain.harness import assembly
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.harness.options import WrongOption, parse_run_options, resolve, validate
from splitbrain.harness.run.loop import _compute_longest_wait_seconds
from splitbrain.harness.store import TestRecord
from splitbrain.harness.systems.described.file import read_description
from splitbrain.nemesis.offers import NemesisOptions
from splitbrain.nemesis.planned import fit_plan_to_run
from splitbrain.nemesis.schedule import FaultTiming
from splitbrain.workloads.invariant import InvariantWorkload

SERVICES = """
service.db = { command = "true", grace = "2s" }
service.cache.command = "true"
service.api = { command = "true {db}", replicas = 2 }
"""
API = 'requests_to = "api"\n'


@pytest.fixture
def build(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def build_from_file(text, *words, nemesis="none"):
        (tmp_path / "s.toml").write_text(text + SERVICES)
        options, _ = resolve.fill_in_world(parse_run_options(["--system=s.toml", "--world=netns", *words]))
        validate.validate_options(options)
        record = resolve.build_test_record(options, "register", nemesis)
        return assembly.build_test(msgspec.json.decode(msgspec.json.encode(record), type=TestRecord))

    return build_from_file


@pytest.mark.parametrize(
    ("text", "requested", "nodes"),
    [
        (API, "api-1 api-2 api-1", "db cache api-1 api-2"),
        ('http.via = "api"\nservices = ["db"]', "api-1 api-2 api-1", "db"),
        ('requests_to = ["api-2", "cache"]\nservices = ["api"]', "api-2 cache api-2", "api-1 api-2"),
    ],
)
def test_requests_and_faults_have_separate_lists(build, text, requested, nodes):
    test = build(text)
    assert " ".join(map(test.get_node_of_thread, range(3))) == requested
    assert " ".join(test.nodes) == nodes


def test_a_proxy_that_routes_by_node_keeps_a_client_for_each_node(build):
    test = build('http = { via = "cache", headers.X-Node = "{node}" }\nservices = ["api"]')
    assert (read_description("s.toml").via, test.options.client_nodes) == ("cache", ("api-1", "api-2"))


INVARIANT = (
    'port = 80\noperations.a.request = "POST /"\nchecks.b.request = "GET /"\npromises = ["invariant"]\n'
)


@pytest.mark.parametrize(
    ("text", "has_majority"),
    [
        ('http.via = "cache"\nservices = ["api"]', True),
        ('http.via = "cache"\nservices = ["api", "db"]', True),
        ('http.via = "cache"', True),
        ('http = { via = "cache", headers.X-Node = "{node}" }\nservices = ["api"]', True),
        ('http.via = "cache"\nservices = ["api"]\nport = 80\nleader.request = "GET /"', True),
        (INVARIANT + 'http.via = "api"', False),
        (API, False),
        ('http.via = "api"\nservice.queue.command = "sleep 9"\nservices = ["api", "db", "queue"]', False),
        ('http.via = "api"\nservice.queue.command = "sleep 9"\nservices = ["db", "queue"]', True),
        ('http.via = "api"\nservice.queue.command = "sleep 9"', True),
    ],
)
def test_a_proxy_alone_does_not_drop_the_majority_rule(build, text, has_majority):
    assert build(text).options.roles.has_majority == has_majority


def test_a_worker_may_wait_as_long_as_the_checks_need(build):
    test = build(INVARIANT + API + 'checks.within = "60min"')
    assert _compute_longest_wait_seconds(replace(test, workload=InvariantWorkload())) > 7200


def test_a_service_overrides_the_grace_period(build):
    assert [*map(build(f"{API}grace = 5").system.get_grace_seconds, ["db", "api-2"])] == [2, 5]


@pytest.mark.parametrize(
    ("nemesis", "victims"),
    [
        ("kill:api", "api-1 api-2"),
        ("network:api-2", "api-2"),
        ("pause:api:db[duration=1s]", "api-1 api-2 db"),
        ("partition[from=api to=db]", "api-1 api-2 db"),
    ],
)
def test_a_service_stands_for_its_replicas(build, nemesis, victims):
    test = build(API)
    timing = FaultTiming(60, nodes=test.nodes, roles=test.options.roles)
    [fault] = fit_plan_to_run(parse_plan(nemesis), timing, frozenset()).faults
    assert " ".join(fault.all_victims) == victims


def test_unlike_services_have_no_leader_or_majority_to_hit(build):
    test = build(API)
    options = NemesisOptions(3, frozenset(), roles=test.options.roles)
    assert set(options.select(["leader", "one", "majority"])) == {"one"}


def test_a_fault_on_a_spared_service_names_the_remedy(build):
    with pytest.raises(NemesisError, match="the services cache, api; for faults on db, add it to `services`"):
        build(API + 'services = ["api", "cache"]', nemesis="pause:db")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "requests_to: list the services"),
        ('requests_to = ["web"]', "requests cannot go to 'web'; there are db, cache"),
        (API + 'services = ["bd"]', "services: no service 'bd'"),
        (API + 'http.via = "api"', "http.via: it cannot be combined"),
        (API + "nodes = 3", "set a service's `replicas`"),
        (API + 'service.api-1.command = "true"', "a replica of api has this name"),
        (API + 'service."../x".command = "true"', "cannot be a host's name"),
        (API + 'service.x = { command = "true", env.A = "{bd}" }', "service.x.env: no placeholder"),
        (API + "settings.A = 1", "settings.A: it would have no effect"),
    ],
)
def test_a_mistake_has_a_place(build, text, message):
    with pytest.raises(WrongOption, match=message):
        build(text)


def test_the_file_decides_the_number_of_nodes(build):
    with pytest.raises(WrongOption, match="has the nodes db, cache, api-1, api-2"):
        build(API, "--nodes=3")
