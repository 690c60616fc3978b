"""Stored scripts, runs and generated tests use the files of the checkout that they are in."""

import runpy
import shutil
import sys
from pathlib import Path

import pytest

from splitbrain.harness import portable, registry, store, trust
from splitbrain.harness.campaigns.shrinking import script_runs
from splitbrain.harness.campaigns.shrinking.script_formatting import format_script_as_pytest_test
from splitbrain.harness.crash_images.relocation import relocate_node_files
from splitbrain.harness.options import parse_run_options, resolve, stored
from splitbrain.harness.portable import write_new_record
from splitbrain.harness.scenarios.fault_script import FaultScript
from splitbrain.harness.scenarios.scenario import Origin, Scenario, check_trust, encode, read, write
from splitbrain.harness.trust.search_path import allow_imports_near_file

SYSTEM = (
    'command = "bin/server"\nnodes = 3\nport = 80\nclient = "python3 client.py"\npromises = ["register"]\n'
)


@pytest.fixture
def old(tmp_path, monkeypatch):
    project = tmp_path / "old"
    for name in ("bin/server", "client.py", "other.py", "compose.yaml", "tls.pem", "tests/conftest.py"):
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).touch()
    (project / "app.toml").write_text(SYSTEM)
    monkeypatch.chdir(project)
    return project


@pytest.fixture(params=[shutil.copytree, shutil.move])
def relocate(request, old, monkeypatch):
    def relocate(working_directory="."):
        new = old.parent / "deep" / "new one"
        new.parent.mkdir()
        request.param(old, new)
        monkeypatch.chdir(new / working_directory)
        return new

    return relocate


def make_script(**fields):
    usual = {"system": "app.toml", "client": ["python3", str(Path.cwd() / "client.py")], "world": "netns"}
    return Scenario(workload="register", time_limit=1.0, script=FaultScript("lost-write"), **usual | fields)


@pytest.mark.parametrize("working_directory", [".", "tests", "/"])
def test_a_script_uses_todays_client_of_its_checkout(old, relocate, working_directory, capsys):
    write(make_script(), Path("tests/s.json"))
    assert str(old) not in Path("tests/s.json").read_text()
    new = relocate(working_directory)
    (new / "app.toml").write_text(SYSTEM.replace("client.py", "other.py"))
    script = read(new / "tests/s.json")
    assert Path(script.system).samefile(new / "app.toml")
    assert script.client == ["python3", f"{new}/other.py"]
    assert not capsys.readouterr().err


def test_every_chosen_path_follows_the_project(old, relocate):
    script = make_script(
        client=[sys.executable, "other.py"],
        agent=["bin/server", f"--cert={old}/tls.pem", "/etc/hosts", "{project}"],
        upgrade_to=["./bin/server -v", f"CERT={old}/tls.pem"],
        extra={"DIR": str(old), "NEAR": f"{old}er/x", "WORD": "bin"},
        placement={"compose": "compose.yaml", "tls": "tls.pem,tls.pem", "share": f"{old}/bin,tests"},
    )
    assert portable.list_outside_paths(script) == ["/etc/hosts"]
    write(script, Path("tests/s.json"))
    assert sys.executable not in Path("tests/s.json").read_text()
    new = relocate("tests")
    found = read(Path("s.json"))
    assert found.client == [sys.executable, f"{new}/other.py"]
    assert found.agent == [f"{new}/bin/server", f"--cert={new}/tls.pem", "/etc/hosts", "{project}"]
    assert found.upgrade_to == [f"'{new}/bin/server' -v", f"CERT={new}/tls.pem"]
    assert found.extra == script.extra | {"DIR": str(new)}
    tls = f"{new}/tls.pem,{new}/tls.pem"
    assert found.placement == {"compose": f"{new}/compose.yaml", "tls": tls, "share": f"{new}/bin,tests"}


def test_paths_in_a_container_stay(old, relocate):
    write(make_script(world="docker", agent=[f"{old}/bin/server"]), Path("s.json"))
    assert read(relocate() / "s.json").agent == [f"{old}/bin/server"]


def test_a_copy_that_lacks_the_system_file_does_not_use_the_old_one(old, relocate):
    write(make_script(), Path("tests/s.json"))
    (relocate() / "app.toml").unlink()
    assert read(Path("tests/s.json")).system == "app.toml"


def test_a_script_that_was_copied_by_hand_finds_a_system_file_in_a_subdirectory(old, relocate):
    (old / "store/a/b").mkdir(parents=True)
    shutil.move("app.toml", "bin")
    write(make_script(system="bin/app.toml"), old / "store/a/b/s.json")
    shutil.copy("store/a/b/s.json", "tests")
    new = relocate("tests")
    found = read(Path("s.json"))
    assert (found.system, found.client[1]) == (f"{new}/bin/app.toml", f"{new}/client.py")


def test_a_script_of_another_checkout_says_whose_files_it_uses(old, monkeypatch, capsys):
    write(make_script(), Path("s.json"))
    monkeypatch.chdir(shutil.copytree(old, old.parent / "new"))
    assert read(old / "s.json").system == f"{old}/app.toml"
    assert f"files in {old}\n" in capsys.readouterr().err


@pytest.mark.parametrize("is_absolute", [False, True])
def test_a_script_of_an_earlier_release_follows_its_project(old, relocate, is_absolute):
    script = make_script(version=7, system=f"{old}/app.toml" if is_absolute else "app.toml")
    Path("tests/s.json").write_bytes(encode(script))
    new = relocate("tests")
    found = read(Path("s.json"))
    assert (found.system, found.client[1]) == (f"{new}/app.toml", f"{new}/client.py")


def test_the_agent_in_a_script_of_an_earlier_release_follows_its_project(old, relocate):
    script = make_script(version=7, system="etcd", client=None, agent=[f"{old}/bin/server"])
    Path("tests/s.json").write_bytes(encode(script))
    new = relocate("/")
    assert read(new / "tests/s.json").agent == [f"{new}/bin/server"]


def test_a_generated_test_runs_its_own_checkout(old, relocate, monkeypatch):
    source = format_script_as_pytest_test(make_script(), old / "tests/test_it.py")
    assert str(old) not in source
    Path("tests/test_it.py").write_text(source)
    new, scripts = relocate("/"), []
    monkeypatch.setattr(script_runs, "repeat_script", lambda script, root: scripts.append(script) or [])
    runpy.run_path(str(new / "tests/test_it.py"))["test_register_lost_write"](new)
    assert scripts[0].client == ["python3", f"{new}/client.py"]


@pytest.mark.parametrize("is_shared", [False, True])
def test_again_uses_todays_client(old, relocate, is_shared):
    words = ["--system=app.toml", "--world=netns", f"--agent={old}/bin/server"]
    record = resolve.build_test_record(resolve.fill_in_world(parse_run_options(words))[0], "register", "none")
    run = store.create_run_directory(old.parent / "shared" if is_shared else Path("store"), "run")
    write_new_record(run, record)
    new = relocate("tests")
    (new / "app.toml").write_text(SYSTEM.replace("client.py", "other.py"))
    again, _ = resolve.fill_in_world(stored.add_options_of_run(parse_run_options(["--trust"]), new / run))
    assert (again.client, again.agent) == (f"python3 '{new}/other.py'", f"'{new}/bin/server'")


def test_a_module_of_the_project_is_imported_only_with_trust(old, relocate):
    Path("own_adapter.py").write_text("from splitbrain.harness.systems.memory import Memory\n")
    write(make_script(system="own_adapter:Memory", client=None), Path("tests/s.json"))
    file = relocate("/") / "tests/s.json"
    with pytest.raises(registry.UnknownName, match="add --trust"):
        check_trust(read(file), file)
    with allow_imports_near_file(file, is_trusted=True):
        registry.create_system(read(file).system)
        assert Path(sys.modules["own_adapter"].__file__).parent == file.parents[1]


def test_the_origin_of_an_untrusted_file_grants_nothing(old):
    origin, file = Origin(project=".", modules=["bin"], paths={"1": "/bin/sh"}), Path("s.json")
    file.write_bytes(encode(make_script(system="etcd", client=None, extra={"a": "1"}, origin=origin)))
    assert read(file).extra == {"a": "1"}
    assert "locate" not in format_script_as_pytest_test(read(file))
    write(make_script(), file)
    with pytest.raises(trust.TrustRequired, match="names commands"):
        check_trust(read(file), file)


def test_an_images_configuration_and_links_move_but_its_data_does_not(tmp_path):
    home = tmp_path / "nodes/n1"
    (home / "data").mkdir(parents=True)
    for name in ("app.conf", "data/app.conf", "data/log"):
        (home / name).write_text("load /a/old/plugin /a/older")
    (home / "data/plugin").symlink_to("/a/old/plugin")
    relocate_node_files(tmp_path, "/a/old", "/new")
    assert (home / "app.conf").read_text() == "load /new/plugin /a/older"
    assert (home / "data/app.conf").read_text() == "load /new/plugin /a/older"
    assert (home / "data/log").read_text() == "load /a/old/plugin /a/older"
    assert (home / "data/plugin").readlink() == Path("/new/plugin")
