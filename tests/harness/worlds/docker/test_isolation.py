"""Compose runs beside the user's running stack, on a real engine."""

import json
import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker.compose_file import find_compose_command
from splitbrain.harness.worlds.docker.engine import Engine
from splitbrain.harness.worlds.docker.isolation import Isolation
from tests.harness.worlds.docker.runs import run_on_engine
from tests.support import file_store
from tests.support.commands import get_only_run, run_test

SCRIPT = f"""
if [ -z "$$LIVE" ]; then
    stat -c '%n %u:%g %a' /bind/* /file
    cat /seed/mine
    ls /project | sed 's/^/project has /'
    for one in /bind /named /external /device /inherited /missing /shared; do echo run >> $$one/mine; done
    echo run >> /file
fi
exec {Path(sys.executable).resolve()} /server.py /bind
"""


@pytest.fixture
def stack(engine, compose, image, tmp_path):
    """Start the user's stack, and return a function that reads all of its data."""
    project = tmp_path / "project"
    for name in ("project", "bind", "device", "inherited", "shared"):
        (tmp_path / name).mkdir()
    for file in (tmp_path / "file", tmp_path / "bind/mine"):
        file.write_text("user\n")
        file.chmod(0o640)
        os.chown(file, 70, 71)
    volumes = {
        "named": {"name": "named"},
        "external": {"external": True},
        "seed": {"external": True},
        "device": {"driver_opts": {"type": "none", "o": "bind", "device": f"{tmp_path}/device"}},
    }
    node = {
        "image": image,
        "command": ["sh", "-ec", SCRIPT],
        "environment": ["LIVE"],
        "volumes_from": ["holder"],
        "volumes": [
            *(f"{name}:/{name}" for name in ("named", "external", "device")),
            *("seed:/seed:ro", ".:/project", "../bind:/bind", "../file:/file"),
            f"{file_store.__file__}:/server.py:ro",
        ],
    }
    holder = {"image": image, "command": ["sleep", "600"], "volumes": ["../inherited:/inherited"]}
    services = {"a": node, "b": node, "holder": holder}
    (project / "compose.yaml").write_text(json.dumps({"services": services, "volumes": volumes}))
    (project / "compose.override.yaml").write_text(
        "services: {holder: {volumes: [../missing:/missing, ../shared:/shared]}}"
    )
    (project / "s.toml").write_text(f'compose = "compose.yaml"\nservices = ["a", "b"]\n{file_store.REQUESTS}')
    command = [*find_compose_command(), f"--file={project}/compose.yaml"]
    for name in ("external", "seed"):
        engine.docker("volume", "create", name)
    subprocess.run([*command, "up", "--detach", "a"], env={**os.environ, "LIVE": "1"}, check=True)
    found = engine.docker("volume", "inspect", "--format={{.Mountpoint}}", "named", "external", "seed")
    directories = [
        *map(engine.locate, found.stdout.split()),
        *(tmp_path / one for one in ("bind", "device", "inherited")),
    ]
    for directory in directories:
        (directory / "mine").write_text(f"the user's {directory.parent.name}\n")

    def read_data():
        files = [tmp_path / "file", *(file for one in directories for file in one.iterdir())]
        contents = {file: (file.read_text(), file.stat().st_ctime_ns) for file in files}
        return contents, engine.left(), engine.running(), engine.docker("volume", "ls").stdout

    yield read_data
    subprocess.run([*command, "down", "--volumes", "--timeout=0"], check=True)
    engine.docker("volume", "rm", "external", "seed")


def test_a_run_with_kills_writes_only_to_what_is_shared(engine, stack, tmp_path):
    before = stack()
    options = ("--system=s.toml", "--nemesis=kill:a", "--time-limit=4", "--rate=30", "--share=../shared")
    document = run_test(tmp_path / "project", *options, prefix=engine.inside([]))
    found = get_only_run(document)
    assert found["outcome"] == "valid", found["summary"]  # so the nodes had one copy of /bind
    assert stack() == before
    assert not (tmp_path / "missing").exists()
    assert (tmp_path / "shared/mine").read_text().count("run") > 2
    log = Path(found["path"], "nodes/a/log").read_text()
    for line in ("/bind/mine 70:71 640", "/file 70:71 640", "the user's seed", "project has s.toml"):
        assert line in log
    assert "project has store" not in log
    for text in (document["text"], Path(found["path"], "nodes/isolation.txt").read_text()):
        assert f"{tmp_path}/bind: the run gets a private copy" in text
        assert f"{tmp_path}/device: the run gets a private copy" in text
        assert "volume external: the run gets an empty volume" in text
        assert f"{tmp_path}/shared: shared" in text
    assert "got no faults: holder." in found["summary"]

    refused = run_on_engine(engine, tmp_path / "project", "--system=s.toml", "--share=./../device")
    assert "which the container project-a-1 is using" in refused["summary"]


def test_the_volumes_of_a_running_container_cannot_be_shared(engine, stack, tmp_path):
    override = 'services: {b: {volumes_from: ["container:project-holder-1"]}}'
    (tmp_path / "project/compose.override.yaml").write_text(override)
    before = stack()
    refused = run_on_engine(engine, tmp_path / "project", "--system=s.toml", "--share=project-holder-1")
    assert f"can write to {tmp_path}/inherited" in refused["summary"]
    assert stack() == before


def test_a_name_in_share_means_one_resource(tmp_path):
    mounts = [{"type": "bind", "source": f"{tmp_path}/db"}, {"type": "volume", "source": "db"}]
    model = {
        "services": {"a": {"volumes": mounts}},
        "volumes": {"db": {}},
        "networks": {"db": {"external": True}},
    }
    with pytest.raises(SetupError, match=r"write volume:db or \./db"):
        Isolation("compose.yaml", tmp_path, model, ["db"])
    for entry, storage in (("network:db", []), ("volume:db", ["db"]), ("./db", [f"{tmp_path}/db"])):
        assert Isolation("compose.yaml", tmp_path, model, [entry]).shared_storage == storage


def test_a_partition_of_services_that_never_talk_is_unknown(engine, stack, tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "docker"))
    engine.docker("context", "create", "private", f"--docker=host={engine.url}").check_returncode()
    with monkeypatch.context() as patch:
        patch.setenv("DOCKER_CONTEXT", "private")
        patch.setenv("DOCKER_HOST", "")
        options = ("--system=s.toml", "--nemesis=partition:a", "--time-limit=3", "--rate=30")
        found = run_on_engine(engine, tmp_path / "project", *options)
    assert found["outcome"] == "unknown"
    assert "No partition dropped a packet" in found["summary"]
    assert "holder. Add them to --services" in found["summary"]


def test_the_host_variable_outranks_the_context(engine, tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setenv("DOCKER_CONTEXT", "gone")
    with closing(Engine()) as chosen:
        assert chosen.url == engine.url
    monkeypatch.delenv("DOCKER_HOST")
    with pytest.raises(SetupError, match="no Docker context 'gone'"):
        Engine()
