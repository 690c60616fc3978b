"""A later process hides a run's secrets, although no file lists them."""

import json
import shutil
from pathlib import Path

import msgspec
import pytest

from splitbrain.harness import store
from splitbrain.harness.cli.dispatch import main
from splitbrain.harness.history import History, Op
from splitbrain.harness.history.op import decode_lines, encode
from splitbrain.harness.reading.report import run_files
from splitbrain.harness.scenarios.formatting import format_as_pytest_test
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.store import redaction, secret_index
from splitbrain.harness.store.public_files import PublicFiles
from splitbrain.harness.support.secrecy import Secrets

VALUES = ["tangerine", 'Zq"4711x', "Tk9Qw8Er7Ty6Ui5Op4"]
SAMPLE = Path(__file__).with_name("secrets-format-1")


def write_run(directory, log="", events=()):
    (directory / "nodes" / "n1").mkdir(parents=True)
    (directory / "nodes" / "n1" / "log").write_text(log)
    (directory / "history.jsonl").write_bytes(b"".join(map(encode, events)))


@pytest.mark.parametrize("was_killed", [False, True])
def test_the_index_leads_to_the_secrets_and_has_none(tmp_path, was_killed):
    log = f"as tangerine {VALUES[2][:9]}\n" * 30_000 + f"{json.dumps(VALUES[1])} and {VALUES[2]}\n"
    write_run(tmp_path, log)
    secret_index.FingerprintWriter(tmp_path).add([*VALUES, "never-logged-1"])
    if not was_killed:
        secret_index.write_positions(tmp_path, Secrets([*VALUES, "never-logged-1"]))
    assert secret_index.load_secrets(tmp_path).hide_values(" ".join(VALUES)) == "(hidden) (hidden) (hidden)"
    assert not Secrets(VALUES).find((tmp_path / secret_index.FILE).read_bytes())


def test_the_samples_open_and_a_newer_format_is_refused(tmp_path):
    run = shutil.copytree(SAMPLE, tmp_path / "run")
    assert {*secret_index.load_secrets(run).values} == {"tangerine", "swordfish"}
    record = store.read_test_record(
        next(Path(__file__).with_name("releases").glob("3d3b6103/**/test.json")).parent
    )
    record = msgspec.structs.replace(record, extra={"URL": "amqp://u:(hidden)@mq"})
    assert redaction.restore_options(record, run).extra == {"URL": "amqp://u:swordfish@mq"}
    for name in (secret_index.FILE, redaction.PRIVATE_OPTIONS):
        (run / name).write_text('{"format": 2}')
    with pytest.raises(store.NewerFormat):
        secret_index.load_secrets(run)
    with pytest.raises(store.NewerFormat):
        redaction.restore_options(record, run)


def test_the_published_history_keeps_different_values_apart(tmp_path):
    values = [VALUES[0], VALUES[1], VALUES[0], 7]
    events = [
        Op(2 * number + half, 2 * number + half, kind, 0, "write", value=value)
        for number, value in enumerate(values)
        for half, kind in enumerate(("invoke", "ok"))
    ]
    events[-1].type, events[-1].error = "fail", "no route to amqp://u:unlisted@mq"
    write_run(tmp_path, events=events)
    secret_index.write_positions(tmp_path, Secrets(VALUES))
    published = decode_lines(PublicFiles(tmp_path).read("history.jsonl"))
    assert [one.value for one in published[::2]] == ["(hidden-1)", "(hidden-2)", "(hidden-1)", 7]
    assert published[-1].error == "no route to amqp://u:(hidden)@mq"
    assert [*run_files.load(tmp_path).history.ops] == published
    assert [*History.read(tmp_path / "history.jsonl").ops] == events


def test_a_generated_test_reads_its_secrets_from_the_environment(monkeypatch):
    extra = {"acl.token": "Zq4711x", "broker": "amqp://u:Zq4712x@mq", "mode": "eager"}
    scenario = Scenario(
        workload="register", time_limit=1.0, extra=extra, agent=["app", "--password", "Zq4713x"]
    )
    source = format_as_pytest_test(scenario)
    assert "Zq47" not in source
    monkeypatch.setenv("SPLITBRAIN_SETTING_ACL_TOKEN", extra["acl.token"])
    monkeypatch.setenv("SPLITBRAIN_SETTING_BROKER", extra["broker"])
    monkeypatch.setenv("SPLITBRAIN_AGENT", "app --password Zq4713x")
    exec(source, names := {})
    seen = []
    names["simulate"] = lambda one: seen.append(one) or one
    names["test_register_holds"]()
    assert seen == [scenario]


def test_a_run_that_is_copied_without_its_nodes_keeps_the_secrets_of_its_history(tmp_path):
    write_run(tmp_path, "as tangerine\n", [Op(0, 0, "invoke", 0, "write", value="tangerine")])
    secret_index.write_positions(tmp_path, Secrets(VALUES))
    shutil.rmtree(tmp_path / "nodes")
    assert b"tangerine" not in PublicFiles(tmp_path).read("history.jsonl")


def test_compare_hides_the_secrets_in_a_run_of_an_earlier_release(tmp_path, capsys):
    sample = next(Path(__file__).with_name("releases").glob("3d3b6103/**/verdicts.json")).parent
    runs = [shutil.copytree(sample, tmp_path / "test" / name) for name in ("a", "b")]
    record = json.loads((sample / "test.json").read_text()) | {"extra": {"URL": "amqp://u:swordfish@mq"}}
    (runs[0] / "test.json").write_text(json.dumps(record))
    main(["compare", *map(str, runs)])
    assert "URL=amqp://u:(hidden)@mq" in capsys.readouterr().out


def test_the_configuration_of_a_killed_run_is_shown_without_a_secret_that_no_log_has(tmp_path):
    write_run(tmp_path, "as swordfish\n")
    (file := tmp_path / "nodes/n1/app.conf").write_text("an earlier name tangerine\n")
    writer = secret_index.FingerprintWriter(tmp_path)
    writer.add(VALUES)
    writer.add_positions(Secrets(VALUES))
    file.write_text("name tangerine\n# rewritten by the node\n")
    secrets = secret_index.load_secrets(tmp_path)
    assert secrets.values == ["tangerine"]
    secret_index.write_positions(tmp_path, secrets)
    assert secret_index.load_secrets(tmp_path).values == ["tangerine"]
