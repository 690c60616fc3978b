"""Reading Compose files with the real Compose. None of this needs an engine."""

import socket
from pathlib import Path

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.options import WrongOption, parse_options, resolve, validate
from splitbrain.harness.scenarios.scenario import Scenario, check_trust
from splitbrain.harness.systems.described.file import read_description
from splitbrain.harness.trust import TrustRequired
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker.compose_file import read_project

STACK = """
name: shop
services:
  db:
    image: db
    container_name: shop-database
    ports: ["5432:5432"]
    volumes: ["data:/data"]
    command: ["echo", "$$HOME", "${SIZE:-100}"]
  web: {build: ., deploy: {replicas: 2}}
  agent: {image: agent, network_mode: "service:db"}
volumes:
  data: {name: precious}
"""


@pytest.fixture(autouse=True)
def _stack(tmp_path, compose_directory):
    (tmp_path / "c.yaml").write_text(STACK)
    (tmp_path / "broken.yaml").write_text("services:\n  a: {imag: x}")
    (tmp_path / "s.toml").write_text('compose = "c.yaml"\nservices = ["db"]\n[settings]\nSIZ = [1]')


def check(*words):
    options = parse_options(words)
    resolve.choose_world(options)
    validate.validate_options(options)
    return options


def test_nodes_have_the_names_of_their_services():
    assert resolve.list_node_names(check("--compose=c.yaml", "--services=web,db")) == ["web-1", "web-2", "db"]


APPLICATION = """
services:
  db:
    image: postgres:17
    ports: ["5432:5432"]
    environment: {POSTGRES_USER: shop, POSTGRES_PASSWORD: hunter2}
  migrate: {build: .}
  sidecar: {image: agent, network_mode: "service:db"}
  spare: {build: ., scale: 0}
  web:
    build: .
    ports: ["9229", "3000"]
    scale: 2
    depends_on: {migrate: {condition: service_completed_successfully}}
"""


def test_all_lasting_services_of_an_application_get_faults():
    Path("compose.yaml").write_text(APPLICATION)
    Path("s.toml").write_text('compose = "."\nrequests_to = ["web"]')
    record = resolve.build_test_record(check("--system=s.toml"), "register", "none")
    assert (record.nodes, record.roles.requests_to) == (["db", "web-1", "web-2"], ("web-1", "web-2"))


def test_init_describes_the_compose_project():
    Path("docker-compose.yml").write_text(APPLICATION)
    assert main(["init"]) == 0
    assert resolve.list_node_names(check("--system=splitbrain.toml")) == ["db", "web-1", "web-2"]
    description = read_description("splitbrain.toml")
    assert (description.requests_to, description.port) == (["web"], 3000)
    text = Path("splitbrain.toml").read_text()
    assert "psql -U shop -d shop" in text
    assert "# migrate runs once." in text
    assert "hunter2" not in text


def test_init_takes_the_path_of_a_compose_file(capsys):
    assert main(["init", "deploy/dev.yml"]) == 64
    assert "neither a file nor one of compose" in capsys.readouterr().err
    Path("deploy").mkdir()
    Path("deploy/dev.yml").write_text(APPLICATION)
    assert main(["init", "deploy/dev.yml"]) == 0
    assert resolve.list_node_names(check("--system=splitbrain.toml")) == ["db", "web-1", "web-2"]


def test_init_needs_a_compose_file_and_overwrites_nothing(capsys):
    assert main(["init"]) == 64
    assert "there is no Compose file here" in capsys.readouterr().err
    Path("compose.yaml").write_text("services: {app: {image: app}}")
    assert main(["init"]) == 0
    check("--system=splitbrain.toml")
    Path("splitbrain.toml").write_text("mine")
    assert main(["init"]) == 64
    assert Path("splitbrain.toml").read_text() == "mine"


def test_a_run_shares_no_name_or_port_with_the_users_stack():
    model = read_project("c.yaml", {"SIZE": "5"}).adapt_to_run("r1", {})
    database = model["services"]["db"]
    assert model["name"] == "splitbrain-r1"
    assert not {"ports", "container_name"} & database.keys()
    assert database["networks"]["default"]["aliases"] == ["shop-database"]
    assert database["command"] == ["echo", "$$HOME", "5"]
    assert "name" not in model["volumes"]["data"]
    assert "name" not in model["networks"]["default"]


@pytest.mark.parametrize(
    ("service", "rest", "shared"),
    [
        ('volumes: ["./conf:/conf:ro"]', "", None),
        ('volumes: ["./data:/data"]', "", None),
        ('volumes: ["data:/data"]', "volumes: {data: {external: true}}", None),
        ("", "networks: {default: {ipam: {config: [{subnet: 10.9.0.0/24}]}}}", "fixed addresses"),
    ],
)
def test_runs_that_would_share_something_are_recognised(tmp_path, service, rest, shared):
    (tmp_path / "x.yaml").write_text(f"services:\n  a:\n    image: a\n    {service}\n{rest}")
    found = read_project("x.yaml", {}).find_shared_resource()
    assert found is None if shared is None else shared in found


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--compose=c.yaml --services=bd", "c.yaml has no service 'bd'; it has agent, db, web"),
        ("--compose=c.yaml --services=webb", "no service 'webb' (did you mean web?)"),
        ("--compose=c.yaml", "say which services are nodes with --services"),
        ("--compose=c.yaml --services=agent", "the links of agent cannot be cut"),
        ("--compose=c.yaml --services=db,web --nodes=2", "choose them with --services"),
        ("--compose=gone.yaml", "there is no such file"),
        ("--compose=broken.yaml", "broken.yaml: Compose rejects it: "),
        ("--compose=c.yaml --containers=a", "exclude each other"),
        ("--services=db", "no effect without --compose"),
        ("--world=docker --share=data", "no effect without --compose"),
        ("--compose=c.yaml --services=db --share=date", "--share=date: c.yaml uses nothing of that name"),
        ("--compose=c.yaml,gone.yaml", "there is no such file as "),
        ("--compose=.", "there is no compose.yaml there"),
        ("--system=c.yaml", "use --compose=c.yaml"),
        ("--system=s.toml", "settings.SIZ: it would have no effect; use ${SIZ} in c.yaml"),
        ("--system=etcd --ports=2379:1", "no effect without --compose or --containers"),
        ("--system=etcd --containers=a --ports=12379", "give the usual and the actual port"),
        ("--system=etcd --containers=a --ports=80:81", "etcd does not use port 80, but 2379"),
        ("--system=etcd --containers=a --tls=gone.pem", "--tls=gone.pem: No such file or directory"),
        ("--system=nats --containers=a --tls=on", "the adapter of nats cannot change how it connects"),
        ("--system=etcd --containers=a --assertions", "use --compose"),
    ],
)
def test_a_mistake_is_found_without_an_engine(words, message):
    with pytest.raises(WrongOption) as error:
        check(*words.split())
    assert message in str(error.value)
    assert "\n" not in str(error.value)


def test_a_run_neither_joins_the_users_network_nor_replaces_the_users_image(tmp_path):
    (tmp_path / "x.yaml").write_text(
        "services:\n  a: {image: mine, build: {context: ., args: {B: '${B:-0}'}}}\n  b: {image: mine}\n"
        "networks: {default: {external: true, name: live}}"
    )
    first, second = (read_project("x.yaml", {"B": value}).adapt_to_run("r", {}) for value in "12")
    assert len({"mine", first["services"]["a"]["image"], second["services"]["a"]["image"]}) == 3
    assert first["services"]["b"]["image"] == first["services"]["a"]["image"]
    assert not {"external", "name"} & first["networks"]["default"].keys()


def test_a_plain_build_does_not_move_the_users_tags(tmp_path):
    (tmp_path / "x.yaml").write_text("services: {a: {image: mine, build: {context: ., tags: [also]}}}")
    service = read_project("x.yaml", {}).adapt_to_run("r", {})["services"]["a"]
    assert service["image"] != "mine" and not service["build"]["tags"]


# --- Files and profiles


@pytest.mark.parametrize(
    ("variables", "named", "files"),
    [
        ({"MORE": "1"}, "compose.yaml", ["compose.yaml", "more.yaml"]),
        ({}, ".", ["compose.yaml"]),
        ({"MORE": "1", "COMPOSE_DISABLE_ENV_FILE": "1"}, ".", ["compose.yaml"]),
        ({}, "below", ["compose.yaml"]),
    ],
)
def test_the_listed_files_are_those_that_compose_reads(tmp_path, monkeypatch, variables, named, files):
    (tmp_path / "below").mkdir()
    (tmp_path / "compose.yaml").write_text(STACK)
    (tmp_path / "more.yaml").write_text("services: {more: {image: more}}")
    (tmp_path / ".env").write_text("COMPOSE_FILE=compose.yaml${MORE:+:more.yaml}")
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    project = read_project(named, {})
    assert [file.name for file in project.files] == files
    assert ("more" in project.model["services"]) == ("more.yaml" in files)


@pytest.mark.parametrize(
    ("named", "dotenv", "variable", "image"),
    [
        ("app/compose.yaml", "", None, "override"),
        ("app", "", None, "override"),
        ("app/compose.yaml,", "", None, "main"),
        ("app/other.yaml", "", None, "other"),
        ("app/compose.yaml,app/other.yaml", "", None, "other"),
        ("app/compose.yaml", "", "app/compose.yaml:app/other.yaml", "other"),
        ("app/compose.yaml", "", "c.yaml", "main"),
        ("app/compose.yaml", 'A=other\nCOMPOSE_FILE="compose.yaml:${A}.yaml" # both', None, "other"),
        ("app", "COMPOSE_FILE=other.yaml", None, "other"),
    ],
)
def test_files_are_merged_as_compose_merges_them(monkeypatch, named, dotenv, variable, image):
    Path("app").mkdir()
    Path("app/.env").write_text(dotenv)
    for file, name in (("compose", "main"), ("compose.override", "override"), ("other", "other")):
        Path(f"app/{file}.yaml").write_text(f"services: {{a: {{image: {name}}}}}")
    if variable:
        monkeypatch.setenv("COMPOSE_FILE", variable)
    project = read_project(named, {})
    assert project.services["a"]["image"] == image
    assert image in project.files[-1].read_text()


def test_a_service_with_a_profile_runs_if_it_or_its_profile_is_named(monkeypatch):
    Path("x.yaml").write_text(
        "services: {a: {image: a}, b: {image: a, profiles: [p]}, c: {image: a, profiles: [q]}}"
    )
    assert list(read_project("x.yaml", {}).services) == ["a"]
    assert list(read_project("x.yaml", {}, "b").services) == ["a", "b"]
    monkeypatch.setenv("COMPOSE_PROFILES", "q")
    assert list(read_project("x.yaml", {}).services) == ["a", "c"]


# --- Isolation


def read_service(service, rest="", share=None):
    Path("x.yaml").write_text(f"services:\n  a:\n    image: a\n    {service}\n{rest}")
    return read_project("x.yaml", {}, share=share, egress="allow")


@pytest.fixture
def _files(_stack):
    for name in ("data/sub", "conf", "run"):
        Path(name).mkdir(parents=True)
    Path("link").symlink_to("data")
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("run/socket")


@pytest.mark.parametrize(
    "volume",
    [
        "{name: precious}",
        "{external: true}",
        "{driver: plugin}",
        "{driver_opts: {type: nfs, o: addr=localhost, device: ':/export'}}",
        "{driver_opts: {type: ext4, device: /dev/example}}",
    ],
)
def test_a_volume_is_empty_unless_it_is_shared(volume):
    file = ('volumes: ["data:/data"]', f"volumes: {{data: {volume}}}")
    assert read_service(*file).isolate().model["volumes"] == {"data": {}}
    shared = read_service(*file, share="data")
    assert "can write to" in shared.find_shared_resource()
    kept = shared.adapt_to_run("r", {})["volumes"]["data"]
    assert "driver_opts" in kept or kept.keys() == {"external", "name"}  # a label would get it removed


@pytest.mark.usefixtures("_files")
@pytest.mark.parametrize(
    ("mounts", "copies"),
    [
        ("./conf:/a:ro, /dev/null:/b", {}),
        ("./gone:/a:ro", {"gone": ["."]}),
        ("./run:/a:ro", {"run": ["."]}),
        ("'./conf:/a:ro,Z'", {"conf": ["."]}),
        ("./link:/a, ./data/sub:/b:ro, ./conf:/c:ro", {"data": [".", "sub"]}),
        ("./data:/a:ro, ./link/sub:/b", {"data": [".", "sub"]}),
        ("./a$$b:/a", {"a$b": ["."]}),
    ],
)
def test_a_path_that_could_change_is_copied_once(mounts, copies):
    found = read_service(f"volumes: [{mounts}]").isolate().copies
    assert {Path(one.source).name: [path for _, path in one.mounts] for one in found} == copies


@pytest.mark.parametrize("options", ["bind", "rw,rbind"])
def test_a_volume_that_is_bound_to_a_directory_is_bound_to_its_copy(tmp_path, options):
    volumes = f"volumes: {{data: {{driver_opts: {{type: none, o: '{options}', device: ./pg}}}}}}"
    isolation = read_service("volumes: [data:/data]", volumes).isolate()
    isolation.redirect_mounts("/copies")
    assert [one.source for one in isolation.copies] == [f"{tmp_path}/pg"]
    assert isolation.model["volumes"]["data"]["driver_opts"]["device"] == "/copies/0"


def test_included_and_extended_services_are_isolated(tmp_path):
    Path("lib").mkdir()
    Path("lib/b.yaml").write_text("services: {b: {image: b, volumes: [./data:/data]}}")
    project = read_service("extends: {file: lib/b.yaml, service: b}", "include: [lib/b.yaml]")
    (private,) = project.isolate().copies
    assert (private.source, len(private.mounts)) == (f"{tmp_path}/lib/data", 2)


@pytest.mark.usefixtures("_files")
@pytest.mark.parametrize(
    ("service", "rest", "name"),
    [
        ("volumes: [./run/socket:/s:ro]", "", "run/socket"),
        ("secrets: [s]", "secrets: {s: {file: run/socket}}", "run/socket"),
        ("volumes_from: ['container:live:ro']", "", "live"),
        ("devices: [/dev/example:/dev/disk]", "", "/dev/example"),
        ("network_mode: host", "", "a.network_mode"),
        ("pid: container:live", "", "a.pid"),
        ("extra_hosts: ['db:host-gateway']", "", "a.extra_hosts"),
        ("", "networks: {default: {driver: macvlan}}", "default"),
    ],
)
def test_what_cannot_be_isolated_is_refused_unless_it_is_shared(service, rest, name):
    with pytest.raises(SetupError, match=rf"--share=\S*{name}$"):
        read_service(service, rest).isolate()
    (note,) = read_service(service, rest, name).isolate().notes
    assert ": shared" in note


def test_two_names_of_one_volume_stay_one_volume():
    volumes = "volumes: {one: {external: true}, two: {external: true, name: one}}"
    model = read_service("volumes: [one:/a, two:/b]", volumes).isolate().model
    assert [mount["source"] for mount in model["services"]["a"]["volumes"]] == ["one", "one"]


def test_a_stored_script_shares_nothing_without_trust():
    stored = Scenario(workload="register", nodes=3, time_limit=1.0, placement={"share": "data"})
    with pytest.raises(TrustRequired, match="share"):
        check_trust(stored, Path("script.json"), None)
