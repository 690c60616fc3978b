"""The keys that describe a dependency: `preset`, `third_party` and `stop_signal`."""

import os
import re
import subprocess
import tomllib
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.records.options import Roles
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.declared import list_third_party_nodes
from splitbrain.harness.systems.described import launcher
from splitbrain.harness.systems.described import preset as preset_module
from splitbrain.harness.systems.described.launcher import find_direct_dependencies
from splitbrain.harness.systems.described.reading import InvalidSystemFile
from splitbrain.harness.systems.described.service import Service
from splitbrain.harness.systems.described.system import DescribedSystem, create_system_from_file
from splitbrain.harness.worlds.kubernetes.cluster import PodCluster
from tests.support.commands import SPLITBRAIN

PRESETS = ("postgres", "mariadb", "redis", "rabbitmq")
API = 'requests_to = "api"\nport = 80\n[service.api]\ncommand = "sleep 9"\n'


def load(directory: Path, text: str) -> DescribedSystem:
    (directory / "app.toml").write_text(text)
    return create_system_from_file(str(directory / "app.toml"))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (API + '[service.db]\ncommand = "sleep 9"\nreplicas = 2\nthird_party = true', ("db-1", "db-2")),
        (API + '[service.db]\ncommand = "sleep 9"\nreplicas = 2', ()),
        ('compose = "compose.yaml"\n[service.db]\nthird_party = true', ("db-1", "db-2")),
        ('manifests = "k8s"\n[service.db]\nthird_party = true', ("db-1", "db-2")),
        ('command = "sleep 9"\nthird_party = true', ("api", "db-1", "db-2")),
    ],
)
def test_the_adapter_lists_the_replicas_of_third_party_services(tmp_path, text, expected):
    options = Options(("api", "db-1", "db-2"), 3, roles=Roles({"api": ("api",), "db": ("db-1", "db-2")}))
    assert list_third_party_nodes(load(tmp_path, text), options) == expected
    assert list_third_party_nodes(object(), options) == ()


def test_third_party_belongs_to_one_service(tmp_path):
    with pytest.raises(InvalidSystemFile, match=r"third_party: .* move it into a service's table"):
        load(tmp_path, "third_party = true\n" + API)


def read_service(directory: Path, keys: str, top: str = "") -> Service:
    return load(directory, f"{top}\n[service.db]\n{keys}").description.services["db"]


def install(directory: Path, *programs: str) -> Path:
    directory.mkdir(parents=True)
    for name in programs:
        (directory / name).touch(0o755)
    return directory


@pytest.mark.parametrize("preset", PRESETS)
def test_a_preset_is_third_party_and_keeps_its_signal_and_its_place_in_the_order(tmp_path, preset):
    text = (
        f'stop_signal = "HUP"\nrequests_to = "app"\nservice.db.preset = "{preset}"\nservice.app.command = "x"'
    )
    description = load(tmp_path, text).description
    db, app = description.start_order
    assert (db.is_third_party, app.is_third_party, app.stop_signal) == (True, False, "SIGHUP")
    assert db.stop_signal == ("SIGINT" if preset == "postgres" else "SIGTERM")
    assert find_direct_dependencies(description)["db"] <= {"db"}
    assert not description.warnings


def test_a_service_s_own_keys_override_its_preset(tmp_path):
    keys = (
        'preset = "redis"\nport = 7\nthird_party = false\nenv.A = 1\nsetup = "true"\narguments = "--hz {HZ}"'
    )
    db = read_service(tmp_path, keys, "settings.HZ = [1, 2]")
    assert (db.port, db.is_third_party, db.env) == (7, False, {"LC_ALL": "C", "A": "1"})
    assert [one.words for one in db.prepare] == [["true"]]
    assert db.command[-4:] == ["--appendfsync", "always", "--hz", "{HZ}"]


@pytest.mark.parametrize(
    ("keys", "warned"),
    [
        ('preset = "mariadb", env.MYSQL_USER = "shop"', ["service.db.env.MYSQL_USER"]),
        ('preset = "postgres", env = { POSTGRES_DB = "shop", TZ = "UTC" }', ["service.db.env.POSTGRES_DB"]),
        ('preset = "postgres", env.POSTGRES_DB = "shop", prepare = "sh init.sh"', []),
        ('preset = "rabbitmq", env.RABBITMQ_DEFAULT_USER = "shop"', []),
    ],
)
def test_a_variable_that_only_the_docker_image_reads_gets_a_warning(tmp_path, keys, warned):
    warnings = load(tmp_path, f"service.db = {{ {keys} }}").description.warnings
    assert [one.split(": ")[1] for one in warnings] == warned


def test_the_top_level_may_have_a_preset(tmp_path):
    description = load(tmp_path, 'preset = "redis"\nnodes = 1').description
    assert (description.command[0], description.port) == ("redis-server", 6379)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            'service.db.preset = "mysql"',
            "service.db.preset: no preset 'mysql'; there are mariadb, postgres, rab",
        ),
        ('service.db.preset = "../presets/redis"', "service.db.preset: no preset"),
        ('service.db.preset = ["redis"]', "service.db.preset: no preset"),
        ('service.db = { preset = "redis", env = 1 }', "service.db.env: expected `table`"),
        ('service.db = { preset = "redis", stop_signal = "KILL" }', "service.db.stop_signal: must be one of"),
        ('service.db = { preset = "redis", arguments = "{x}" }', "service.db.arguments: no placeholder"),
        ('stop_signal = "x"\nservice.db.command = "a"', "app.toml: stop_signal: must be one of"),
        ('preset = "redis"\nservice.db.command = "a"', "app.toml: preset: .* move it into a service's table"),
        ('compose = "c.yaml"\nservice.db.preset = "redis"', "service.db.preset: .* may have .*third_party"),
        ('arguments = "-v"', "arguments: they need a `command`"),
    ],
)
def test_a_mistake_names_its_key(tmp_path, text, message):
    with pytest.raises(InvalidSystemFile, match=message):
        load(tmp_path, text)


def test_a_check_may_name_a_container_that_has_no_table(tmp_path):
    text = 'service.db.third_party = true\nsetup = { service = "api", command = "true" }\n'
    assert load(tmp_path, text + 'compose = "c.yaml"').description.setup[0].service == "api"
    with pytest.raises(InvalidSystemFile, match="no service 'api'"):
        load(tmp_path, text + 'service.db.command = "a"')


def test_the_server_on_path_comes_before_debian_s_newest(tmp_path, monkeypatch):
    keys, installation = preset_module._load("postgres")
    debian = msgspec.structs.replace(installation, debian_directory=f"{tmp_path}/debian/*")
    monkeypatch.setattr(preset_module, "_load", lambda name: (keys, debian))
    monkeypatch.setenv("PATH", str(tmp_path / "conda"))

    def find_problem():
        return load(tmp_path, 'service.db.preset = "postgres"').find_setup_problem(Options(("db",), 1))

    assert re.search("service.db.preset: postgres is not installed: .* postgresql; or conda", find_problem())
    for version in ("9.6", "15"):
        install(tmp_path / "debian" / version, *installation.programs)
    assert find_problem() is None
    assert read_service(tmp_path, 'preset = "postgres"').env["PATH"].startswith(f"{tmp_path}/debian/15:")
    own = read_service(tmp_path, 'preset = "postgres"', 'env.PATH = "{here}/venv"')
    assert own.env["PATH"] == f"{tmp_path}/debian/15:{{here}}/venv"
    install(tmp_path / "conda", *installation.programs)
    assert "PATH" not in read_service(tmp_path, 'preset = "postgres"').env


def test_a_program_that_the_service_has_replaced_is_not_needed(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(install(tmp_path / "bin", "valkey-server")))
    text, options = '[service.db]\npreset = "redis"\ncommand = "valkey-server"\n', Options(("db",), 1)
    assert "redis-cli is not installed" in load(tmp_path, text).find_setup_problem(options)
    assert load(tmp_path, text + 'ready = "true"').find_setup_problem(options) is None


def test_doctor_prints_the_services_as_toml(tmp_path, capsys):
    tables = "".join(f'service.{name} = {{ preset = "{name}", port = 7 }}\n' for name in PRESETS)
    system = load(tmp_path, f'requests_to = "redis"\nrestart = "always"\n{tables}')
    assert main(["doctor", f"--system={tmp_path}/app.toml"]) == 0
    printed = tomllib.loads(capsys.readouterr().out)
    assert printed == {"restart": "always", "service": system.description.content["service"]}
    assert (printed["service"]["postgres"]["stop_signal"], printed["service"]["redis"]["port"]) == (
        "SIGINT",
        7,
    )
    assert main(["doctor", f"--system={tmp_path}/absent.toml"]) == 64


@pytest.mark.parametrize(
    ("text", "code", "lacks_command"),
    [("", 64, True), ("# to do", 64, True), ("port = 80", 0, True), ('compose = "c.yaml"', 0, False)],
)
def test_doctor_names_a_file_that_starts_nothing(tmp_path, capsys, text, code, lacks_command):
    (tmp_path / "app.toml").write_text(text)
    assert main(["doctor", f"--system={tmp_path}/app.toml"]) == code
    assert ("it needs a `command`" in "".join(capsys.readouterr())) == lacks_command


@pytest.mark.parametrize(("encoding", "shown"), [("ascii", r"caf\xe9"), ("utf-8", "café")])
def test_doctor_escapes_what_the_terminal_cannot_show(tmp_path, encoding, shown):
    (tmp_path / "app.toml").write_text('command = "echo café"', encoding="utf-8")
    command = [*SPLITBRAIN, "doctor", f"--system={tmp_path}/app.toml"]
    output = subprocess.check_output(command, env=os.environ | {"PYTHONIOENCODING": encoding})
    assert f'command = "echo {shown}"' in output.decode()


def test_a_world_that_cannot_choose_the_signal_says_so(tmp_path, monkeypatch):
    warnings = []
    monkeypatch.setattr(launcher, "warn_in_setup", warnings.append)
    system = load(tmp_path, 'manifests = "k8s"\nservice.db.stop_signal = "SIGINT"')
    options = Options(("db",), 1, roles=Roles({"db": ("db",)}))
    system.find_contact(Mock(spec=PodCluster), options, "db")
    assert len(warnings) == 1 and "service.db.stop_signal: it is ignored" in warnings[0]
