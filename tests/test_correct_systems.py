"""The benchmark of correct systems: its system files, and its reading of hunts on a tiny system."""

import sys
import tomllib

import pytest

from benchmarks.correct_systems import __main__ as command
from benchmarks.correct_systems.programs import PROGRAMS, SYSTEMS
from benchmarks.correct_systems.results import format_counts, read_result
from benchmarks.known_bugs.programs import SYSTEM_FILE, Program
from benchmarks.known_bugs.releases import Source
from splitbrain.harness import registry
from tests.support.commands import require_programs
from tests.support.privileges import require_fuse

LENIENT_KEYS = {
    *("survives", "unless", "loses", "services", "third_party", "lease"),
    *("within", "recovery", "failover", "grace", "rate"),
    *("hunt", "findings", "logs", "available"),
}
PACKAGED_RESTARTS = {
    ("powerdns", "pdns"): "on-failure",
    ("gitea", "gitea"): "always",
    ("synapse", "synapse"): "always",
    ("vault", "vault"): "on-failure",
    ("flower", "worker"): "always",
}

TINY_SYSTEM = """
requests_to = ["db"]

[service.db]
preset = "redis"
{override}

[operations]
order = {{ command = "redis-cli -e sadd orders {{id}}" }}

[checks]
within = "1s"
stored = {{ command = "redis-cli -e smembers orders", exactly_once = "order" }}
"""


def read_file(program):
    return tomllib.loads(program.original_file.read_text())


def list_keys(value):
    if isinstance(value, dict):
        return [*value, *list_keys([*value.values()])]
    return [key for item in value for key in list_keys(item)] if isinstance(value, list) else []


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: program.system)
def test_a_system_file_loads_and_excuses_nothing(program):
    registry.create_system(str(program.original_file))
    file = read_file(program)
    assert not LENIENT_KEYS.intersection(list_keys(file))
    assert file.get("promises") == ["register"] or all(
        "exactly_once" in one for one in file["checks"].values()
    )
    for name, service in {"": file, **file.get("service", {})}.items():
        assert service.get("restart") == PACKAGED_RESTARTS.get((program.system, name))
        assert "preset" not in service or len(service) == 1


def test_ten_systems_include_six_applications_and_every_preset():
    assert sorted(program.system for program in PROGRAMS) == sorted(path.name for path in SYSTEMS.iterdir())
    presets = {
        program.system: [
            read_file(program)["service"][name]["preset"] for name in program.list_dependencies()
        ]
        for program in PROGRAMS
    }
    assert len(presets) == 10 and sum(map(bool, presets.values())) >= 6
    assert (presets["parse-server"], presets["powerdns"]) == (["postgres"], ["mariadb"])
    assert {name for names in presets.values() for name in names} == {
        "postgres",
        "mariadb",
        "redis",
        "rabbitmq",
    }


def test_a_line_has_the_crashes_of_dependencies_and_all_titles():
    statuses = [
        ("api", "crash", "failed"),
        ("db", "crash", "finding"),
        ("queue", "crash", "no verdict"),
        ("queue", "freeze", "passed"),
        ("db", "freeze", "not tried"),
    ]
    cells = [dict(zip(("row", "column", "status"), one, strict=True)) for one in statuses]
    document = {
        "hunts": [{"outcome": "invalid", "checklist": {"cells": cells}, "findings": [{"title": "Slow"}]}],
        "failures": [{"title": "Lost"}, {"title": "Repeated"}],
        "portability": [{"title": "No sync"}],
    }
    result = read_result(document, 1, 299.7, ["db", "queue"])
    assert result.format() == (
        "exit 1, invalid, 5:00; 4 of 5 cells tried; crash of db: verdict (finding); "
        "crash of queue: NO VERDICT (no verdict); failures: “Lost”, “Repeated”; findings: “Slow”, “No sync”"
    )
    assert format_counts([result, read_result({}, 0, 1, [])]) == (
        "Crashes of dependencies with a verdict: 1 of 2.\nGreen: 1 of 2."
    )


def create_tiny_program(root, override=""):
    (root / "systems/tiny").mkdir(parents=True, exist_ok=True)
    (root / "systems/tiny" / SYSTEM_FILE).write_text(TINY_SYSTEM.format(override=override))
    source = Source(lambda version, directory: (directory / version).touch(), lambda directory: [])
    return Program("tiny", "1", source, root / "work", root / "systems")


def test_a_hunt_that_does_not_begin_is_not_green_and_gets_no_second_try(tmp_path, capsys):
    program = create_tiny_program(tmp_path, "misspelt = true")
    command.run_pass([program], tmp_path / "store")
    first = capsys.readouterr().out.splitlines()[-3:]
    assert first[0].startswith("tiny 1: exit 64, ") and "crash of db: NO VERDICT (no cell)" in first[0]
    assert first[2] == "Green: 0 of 1."
    assert (program.directory / "1").exists() and "misspelt" in (tmp_path / "store/tiny-1.txt").read_text()
    assert not command.check(program, tmp_path / "store")
    assert "tiny 1: exit 4; see " in capsys.readouterr().out
    command.run_pass([create_tiny_program(tmp_path)], tmp_path / "store")
    assert capsys.readouterr().out.splitlines() == first


@pytest.mark.nightly(keep=1)
@pytest.mark.parametrize(
    ("override", "parts"),
    [
        (
            "",
            ["exit 0, valid, ", "; 1 of ", "crash of db: verdict (passed); failures: none", "Green: 1 of 1."],
        ),
        (
            'command = "redis-server --dir {data} --protected-mode no"',
            [
                "exit 1, invalid, ",
                "crash of db: verdict (failed); failures: “The check “stored”",
                "Green: 0 of 1.",
            ],
        ),
    ],
    ids=["durable", "forgetful"],
)
def test_a_real_hunt_is_read(tmp_path, capsys, real_processes, override, parts):
    require_programs("redis-server")
    require_fuse()  # or the table also has a power cut that is not tested
    program = create_tiny_program(tmp_path, override)
    command.run_pass([program], tmp_path / "store", "--seed=1", "--checklist=only", "--trials=1")
    output = capsys.readouterr().out
    assert [part for part in parts if part not in output] == [], output


def test_an_unknown_name_lists_the_systems(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["correct_systems", "hunt", str(tmp_path), "parse"])
    with pytest.raises(SystemExit):
        command.main()
    assert "there is no system parse; choose from parse-server, powerdns" in capsys.readouterr().err
