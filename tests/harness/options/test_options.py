"""The table of options: every command turns the same options into the same run, or refuses them."""

from __future__ import annotations

import sys

import msgspec
import pytest

from splitbrain.harness import options, store
from splitbrain.harness.campaigns.night import plan, work
from splitbrain.harness.cli import main
from splitbrain.harness.options import TABLE, WrongOption, rerun, resolve, validate
from splitbrain.harness.records.spec import Spec
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.simulation import seeds
from tests.harness.options.samples import SAMPLES, spec_of

BASE = {"workload": "register", "nemesis": "kill"}
SEED = 3
"""A seed that draws settings."""
ROWS = {option.name: option for option in TABLE}


class Captured(BaseException):
    """Stops a command when it is about to run a record. A sweep would swallow an Exception."""


def capture(record, *_, **__):
    raise Captured(record)


def captured(function, *arguments):
    with pytest.raises(Captured) as stopped:
        function(*arguments)
    return stopped.value.args[0]


def spec_from(words):
    parsed = options.parse_options(words)
    resolve.choose_world(parsed)
    return resolve.build_spec(
        parsed, options.get_option_value(parsed, "workload"), options.get_option_value(parsed, "nemesis")
    )


def exit_code(arguments):
    try:
        return main(arguments)
    except SystemExit as ended:
        return ended.code


def test_each_field_of_a_spec_has_one_option() -> None:
    fields = [option.field for option in TABLE if option.field]
    fields += ["plan_file", "measures_capacity", "extends_time_limit"]  # their options each set two
    assert sorted([*fields, "origin"]) == sorted(Spec.__struct_fields__)


def test_each_option_of_a_simulated_night_has_a_sample_and_is_an_option_of_sweep_and_shrink() -> None:
    in_any_world = {option.name for option in options.list_command_options("plan") if not option.world}
    assert in_any_world - {"speed", "client", "assertions"} == set(SAMPLES)  # the simulator refuses these
    assert (
        set(options.list_option_names("sweep"))
        == set(options.list_option_names("shrink"))
        == set(SAMPLES) - {"world"}
    )


@pytest.mark.parametrize("name", SAMPLES)
def test_a_night_reruns_the_record_that_it_swept(name, tmp_path, monkeypatch) -> None:
    keys = {"world": "sim", **BASE, **SAMPLES[name]}
    path = tmp_path / "night.toml"
    path.write_text(
        "[[runs]]\n" + "".join(f"{key} = {msgspec.json.encode(keys[key]).decode()}\n" for key in keys)
    )
    (entry,) = plan.read(path, [], seed=SEED).entries
    swept = []

    def fail(record):
        swept.append(record)
        raise RuntimeError("the seed fails")

    monkeypatch.setattr(seeds, "simulate_seed", fail)
    monkeypatch.setattr(
        "splitbrain.harness.campaigns.night.runs.run_in_store", lambda run, *others: capture(run.record)
    )
    job = work.EntryJob(entry=entry, store=str(tmp_path), seconds=600)
    again = captured(work.EntryRunner(job, lambda entry: None).run)

    assert swept == [msgspec.structs.replace(again, started="", command=[])]
    assert again.drawn
    assert spec_from(again.command[len(rerun.build_splitbrain_test_argv()) :]) == spec_of(again)
    field = ROWS[name].field
    typed = getattr(spec_from([f"--{key}={value}" for key, value in keys.items()]), field)
    if name == "setting":
        assert typed.items() <= again.extra.items()
    else:
        assert getattr(again, field) == typed


@pytest.mark.parametrize("name", options.list_option_names("sweep"))
def test_sweep_and_shrink_run_what_test_runs(name, tmp_path, monkeypatch) -> None:
    words = [f"--{key}={value}" for key, value in (BASE | {"rate": 20} | SAMPLES[name]).items()]
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(seeds, "simulate_seed", capture)
    monkeypatch.setattr(scenario, "simulate_seed", capture)
    swept = captured(main, ["sweep", f"--seeds={SEED}", "--jobs=1", *words])
    assert captured(main, ["shrink", str(SEED), *words]) == swept
    drawn = [f"--setting={setting}={swept.extra[setting]}" for setting in swept.drawn]
    drawn += [f"--{field}={getattr(swept, field)}" for field in ("datacenters", "servers", "reads")]
    drawn += [f"--nodes={len(swept.nodes) // swept.datacenters}"]
    drawn += [f"--wan-latency={swept.wan_latency}"] if swept.wan_latency else []
    assert spec_of(swept) == spec_from(["--world=sim", f"--seed={SEED}", *drawn, *words])


def test_the_rerun_command_has_the_options_of_other_worlds() -> None:
    words = ["--containers=a,b,c,d,e,f", "--nodes=5", "--seed=0", "--stop-on-violation"]
    spec = spec_from(["--workload=set", *words])
    assert set(rerun.spec_to_arguments(spec)) == {
        "--workload=set",
        "--nemesis=none",
        "--world=docker",
        *words,
    }


def test_each_command_keeps_its_defaults() -> None:
    defaults = {
        command: [
            options.get_option_value(options.parse_options([], command), name)
            for name in ("workload", "nemesis")
        ]
        for command in ("test", "night", "sweep", "shrink")
    }
    assert defaults == {
        "test": [None, "none"],
        "night": [None, "none"],
        "sweep": ["all", "swarm"],
        "shrink": ["register", "swarm"],
    }


@pytest.mark.parametrize("command", [["sweep", "--seeds=0"], ["shrink", "0"]])
@pytest.mark.parametrize(
    "words",
    [
        ["--world=netns"],
        ["--image=debian"],
        ["--stop-on-violation"],
        ["--wan-latency=20"],
        ["--upgrade-to=raft_trailing_logs=9"],
        ["--interval=2", "--nemesis=none"],
        ["--moment=election", "--nemesis=none"],
        ["--bug=AppliesNondeterministically", f"--agent={sys.executable}"],
    ],
)
def test_the_simulator_refuses_an_option_that_cannot_apply(command, words, capsys) -> None:
    assert exit_code([*command, *words]) == 64
    assert words[0].partition("=")[0] in capsys.readouterr().err.splitlines()[-1]


@pytest.mark.parametrize("word", ["--nodes=3", "--nemesis=swarm", "--setting=a=1"])
def test_shrinking_a_file_warns_of_the_options_of_a_seed(word, capsys) -> None:
    main(["shrink", "missing.json", word])
    warning, error = capsys.readouterr().err.splitlines()
    assert f"warning: ignoring {word}: it applies only to a seed" in warning
    assert "missing.json" in error


@pytest.mark.parametrize(
    "words",
    [
        ["--plan=night.toml"],
        ["--budget=1h"],
        ["--stop-on-violation", "--nightly"],
        ["--peak-rate=9", "--nightly"],
    ],
)
def test_options_of_a_night_and_of_a_single_run_do_not_mix(words) -> None:
    with pytest.raises(WrongOption, match=words[0].partition("=")[0]):
        validate.check_nightly_options(options.parse_options(words))


def test_a_plan_refuses_seeds_outside_the_simulator(tmp_path) -> None:
    path = tmp_path / "night.toml"
    path.write_text('[[runs]]\nsystem = "memory"\nseeds = 5\n')
    with pytest.raises(plan.PlanError, match="seeds: only the simulator"):
        plan.read(path, [], seed=0)


def test_the_record_keeps_the_options_of_the_world(tmp_path) -> None:
    parsed = options.parse_options(["--world=docker", "--image=debian", "--seed=1"])
    store.write_test_record(tmp_path, resolve.build_test_record(parsed, "set", "none"))
    assert store.read_test_record(tmp_path).image == "debian"


def test_typed_options_know_which_defaults_were_given() -> None:
    typed = options.parse_run_options(["--nemesis=none", "--time-limit=1min", "--setting=a=1"], "hunt")
    assert (typed.time_limit, typed.setting, typed.concurrency) == (60, ("a=1",), 10)
    assert typed.given == {"nemesis", "time_limit", "setting"}
    assert options.list_non_default_arguments(typed, "hunt") == [
        "--nemesis=none",
        "--time-limit=60",
        "--setting=a=1",
    ]
