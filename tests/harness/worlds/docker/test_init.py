"""The choices of `splitbrain init`, on projects that the real Compose reads."""

from pathlib import Path

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.systems.described.file import read_description

pytestmark = pytest.mark.usefixtures("compose_directory")
PROJECTS = Path(__file__).with_name("projects")
ROUTE = "traefik.http.services.shop.loadbalancer.server.port=81"


def draft(*services):
    Path("compose.yaml").write_text("services:\n" + "".join(f"  {one}\n" for one in services))
    assert main(["init"]) == 0
    return read_description("splitbrain.toml")


@pytest.mark.parametrize(
    ("file", "lines"),
    [
        ("analytics.yaml", ["requests:  web, port 3000", "faults:    clickhouse, web"]),
        ("built-dashboard.yaml", ["requests:  gateway, port 8080"]),
        ("runs-once.yaml", ["faults:    web", "no faults: seed seems to run once, by its name"]),
    ],
)
def test_init_prints_its_choices(capsys, file, lines):
    assert main(["init", str(PROJECTS / file)]) == 0
    assert set(lines) <= set(map(str.strip, capsys.readouterr().out.splitlines()))


@pytest.mark.parametrize(
    "services",
    [
        ["olap: {image: a, ports: [8080]}", "shop: {image: b, ports: [81], depends_on: [olap]}"],
        ["olap: {image: a, ports: [8080]}", "shop: {image: b, ports: [81], environment: [U=http://olap]}"],
        ["board: {build: ., ports: [3000]}", "x: {image: x}", "shop: {image: b, ports: [81], links: [x]}"],
        ["shop: {image: a, ports: [81]}", "a: {build: ., expose: [8080], depends_on: [shop]}"],
        ["shop: {image: a, ports: [81]}", "a: {image: prom/prometheus, ports: [9090], depends_on: [shop]}"],
        ["shop: {build: ., ports: [81]}", "frontend: {build: ., ports: [3000], depends_on: [shop]}"],
        ["shop: {build: ., ports: [81]}", "app: {build: ., ports: [5173], depends_on: [shop]}"],
        ["shop: {build: ., expose: [81]}", "db: {build: ./db, ports: [5432]}"],
        ["a: {image: a, ports: [80]}", f"shop: {{image: b, depends_on: [a], labels: [{ROUTE}]}}"],
    ],
)
def test_requests_go_to_the_application(services):
    description = draft(*services)
    assert (description.requests_to, description.port) == (["shop"], 81)


@pytest.mark.parametrize(
    ("web", "other", "runs_once"),
    [
        ("restart: always", "x: {image: a, restart: on-failure}", True),
        ("restart: on-failure", "x: {image: a, deploy: {restart_policy: {condition: none}}}", True),
        ("", "x: {image: a, restart: 'no'}", True),
        ("", "x: {image: a, deploy: {mode: replicated-job}}", True),
        ("", "x: {image: a, command: python manage.py migrate}", True),
        ("", "db-init: {image: postgres, command: psql -f /schema.sql}", True),
        ("", "x: {image: a}", False),
        ("", "x: {image: a, command: sh -c 'shop migrate && shop run'}", False),
        ("restart: on-failure", "x: {image: a, restart: 'on-failure:3'}", False),
        ("restart: always", "x: {image: a, restart: on-failure, command: shop worker}", False),
        ("restart: always", "x: {image: redis, restart: on-failure}", False),
        ("depends_on: {x: {condition: service_healthy}}", "x: {image: a, restart: 'no'}", False),
        ("environment: [SEEDS=seed:7000]", "seed: {image: a}", False),
        ("", "migrator: {image: a, restart: always}", False),
    ],
)
def test_one_time_jobs_get_no_faults(capsys, web, other, runs_once):
    draft(f"web: {{image: a, ports: [80], {web}}}", other)
    assert ('services = ["web"]' in Path("splitbrain.toml").read_text()) == runs_once
    assert (f"no faults: {other.partition(':')[0]} " in capsys.readouterr().out) == runs_once


@pytest.mark.parametrize(
    "other",
    [
        "command: sh -c 'while :; do pg_dump -h db; done'",
        "entrypoint: /backup.sh, depends_on: [db]",
        "environment: [PGHOST=db, POSTGRES_PASSWORD=x]",
        "command: /backup.sh",
    ],
)
def test_the_query_runs_in_the_database_and_not_in_its_backup(other):
    draft("web: {image: a, ports: [80]}", "db: {image: postgres}", f"backup: {{image: postgres, {other}}}")
    assert 'service = "db"' in Path("splitbrain.toml").read_text()


def test_a_draft_closes_the_network_and_names_what_that_cuts_off(capsys):
    draft("web: {image: a, environment: [DATABASE_URL=postgres://u:hunter2@db.example/x]}")
    assert '\n# egress = "allow"\n' in Path("splitbrain.toml").read_text()
    output = capsys.readouterr().out
    assert "web names the outside host db.example in DATABASE_URL: egress is denied" in output
    assert "hunter2" not in output


@pytest.mark.parametrize("web", ["ports: [80]", "network_mode: host"])
def test_an_optional_job_whose_profile_is_off_is_ignored(capsys, web):
    needs = "depends_on: {job: {condition: service_completed_successfully, required: false}}"
    draft(f"web: {{image: a, {web}, {needs}}}", "job: {image: a, profiles: [tools]}", "seed: {image: a}")
    assert "no faults: job" not in capsys.readouterr().out
    assert ('services = ["web"]' in Path("splitbrain.toml").read_text()) == ("ports" in web)


def test_init_says_why_its_draft_would_be_refused(capsys):
    draft("web: {image: a, extra_hosts: ['host.docker.internal:host-gateway']}")
    assert "--egress=allow --share=web.extra_hosts" in capsys.readouterr().out


def test_the_query_has_a_dollar_sign_only_once():
    draft("web: {image: a, ports: [80]}", "db: {image: postgres, environment: [POSTGRES_USER=a$$b]}")
    assert "-U 'a$b'" in Path("splitbrain.toml").read_text()


@pytest.mark.parametrize(
    ("other", "is_marked"),
    [
        ("image: 'postgres:16'", True),
        ("image: docker.io/bitnami/postgresql", True),
        ("image: 'rabbitmq:4-management'", True),
        ("image: redis, command: redis-server --appendonly yes", True),
        ("image: 'valkey/valkey:8@sha256:" + "0" * 64 + "'", True),
        ("image: postgres, command: -c max_connections=9", True),
        ("image: redis, command: [sh, -c, 'rm -f x && exec redis-server']", True),
        ("image: nginx, command: [nginx, -g, 'daemon off;']", True),
        ("image: quay.io/coreos/etcd, command: /usr/local/bin/etcd --name a", True),
        ("image: minio/minio, command: server /data", True),
        ("image: ghcr.io/acme/flower", False),
        ("image: 'registry.example.com:5000/vault'", False),
        ("image: redis, command: [sh, -c, 'while :; do redis-cli blpop jobs 0 | ./handle; done']", False),
        ("image: mongo, command: mongosh --host db /app/worker.js", False),
        ("image: mongo, command: mongo /app/worker.js", False),
        ("image: acme/redis-worker", False),
        ("image: redis, build: .", False),
        ("image: postgres, entrypoint: /backup.sh", False),
        ("image: 'python:3'", False),
    ],
)
def test_well_known_images_are_marked_as_third_party(capsys, other, is_marked):
    description = draft("web: {image: a, ports: [80]}", f"my.db: {{{other}}}")
    assert [one.name for one in description.start_order if one.is_third_party] == ["my.db"] * is_marked
    assert ("not yours: my.db" in capsys.readouterr().out) == is_marked


@pytest.mark.parametrize(
    ("first", "others", "requested"),
    [
        (
            "image: 'hashicorp/vault:1', ports: [81]",
            "image: 'hashicorp/vault:2'",
            ["node1", "node2", "node3"],
        ),
        ("build: ., ports: [81]", "build: .", ["node1", "node2", "node3"]),
        ("build: ., ports: [81]", "build: ./worker", ["node1"]),
        ("build: ., ports: [81], command: serve", "build: ., command: worker", ["node1"]),
    ],
)
def test_replicas_of_the_tested_service_are_treated_alike(first, others, requested):
    description = draft(f"node1: {{{first}}}", f"node2: {{{others}}}", f"node3: {{{others}}}")
    assert description.requests_to == requested
    assert not any(one.is_third_party for one in description.start_order)


def test_replicas_may_be_named_by_letters():
    description = draft(*(f"node-{letter}: {{image: acme/kv, ports: [80]}}" for letter in "abc"))
    assert description.requests_to == ["node-a", "node-b", "node-c"]


@pytest.mark.parametrize(("build", "marked"), [("build: ., ", []), ("", ["a", "b"])])
def test_an_image_that_the_project_builds_is_its_own(build, marked):
    description = draft(f"a: {{{build}image: redis}}", "b: {image: redis}", "web: {image: w, ports: [80]}")
    assert [one.name for one in description.start_order if one.is_third_party] == marked
