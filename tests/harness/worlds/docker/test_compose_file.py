"""Reading Compose files with the real Compose. None of this needs an engine."""

import pytest

from splitbrain.harness.options import WrongOption, parse_options, resolve, validate
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker.compose_file import find_compose_command, read_project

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
def _stack(tmp_path, monkeypatch):
    try:
        find_compose_command()
    except SetupError as error:
        pytest.skip(str(error))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/no-engine")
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
        ('volumes: ["./data:/data"]', "", "can write to"),
        ('volumes: ["data:/data"]', "volumes: {data: {external: true}}", "can write to data"),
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
