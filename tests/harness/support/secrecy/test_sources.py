"""The secrets of Compose projects and manifests are known as soon as those are read."""

import base64
import json
import re

import pytest

from splitbrain.harness.run.secret_sources import _list_dotenv_files
from splitbrain.harness.store import redaction
from splitbrain.harness.support.secrecy import Secrets, hide_recent_secrets, process
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker.compose_file import find_compose_command, read_project
from splitbrain.harness.worlds.kubernetes.manifests import read_manifests
from tests.harness.worlds.kubernetes.objects import describe_object, describe_workload


@pytest.fixture(autouse=True)
def _as_in_a_new_process(monkeypatch):
    monkeypatch.setattr(process, "_noted", Secrets())


def test_compose_has_secrets_in_files_variables_and_commands(tmp_path):
    try:
        find_compose_command()
    except SetupError as error:
        pytest.skip(str(error))
    database = {
        "image": "shop",
        "command": ["serve", "--requirepass", "Qcommand1"],
        "env_file": "db.env",
        "environment": {"URL": "amqp://u:Qurl111@mq", "X": "${MAIL_PASSWORD}", "DB_PASSWORD": "Q$$dollar1"},
        "secrets": ["one", "two"],
    }
    project = {
        "services": {"db": database, "shop": {"image": "shop", "environment": {"PASSWORD": "shop"}}},
        "secrets": {"one": {"file": "one.txt"}, "two": {"environment": "OTHER"}},
    }
    files = {
        "compose.yaml": json.dumps(project),
        ".env": "MAIL_PASSWORD=Qdotenv1\nOTHER=Qvariable1\nTAG=bookworm\n",
        "db.env": "API_KEY=Qenvfile1\n",
        "one.txt": "Qfile111\n",
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    read_project(str(tmp_path), {})
    line = "shop bookworm Qcommand1 Qurl111 Q$dollar1 Qdotenv1 Qvariable1 Qenvfile1 Qfile111"
    assert hide_recent_secrets(line) == "shop bookworm" + " (hidden)" * 7


def test_manifests_have_secrets_in_objects_and_variables(tmp_path):
    objects = [
        describe_object(
            "Secret", "s", data={"a": base64.b64encode(b"Qdata111").decode()}, stringData={"b": "Qtext111"}
        ),
        describe_object("ConfigMap", "c", data={"app.conf": "password Qconfig1\ncolour turquoise"}),
        describe_workload("db", container={"env": [{"name": "DB_PASSWORD", "value": "Qenv1111"}]}),
    ]
    (file := tmp_path / "app.yaml").write_text("\n---\n".join(map(json.dumps, objects)))
    read_manifests(str(file), "splitbrain")
    assert (
        hide_recent_secrets("turquoise Qdata111 Qtext111 Qconfig1 Qenv1111") == "turquoise" + " (hidden)" * 4
    )


COMMIT = "3d3b6103a9c04f1e8b7d2c5a6e9f0b1c2d3e4f50"


@pytest.mark.parametrize(
    "word",
    [
        f"--setting=TAG={COMMIT}",
        f"--setting=IMAGE=shop/app:{COMMIT}",
        f"--upgrade-to=/builds/{COMMIT}/app",
        "--agent=/nix/store/0c5h7a1k9w3m2p8q4r6s1v3x5z7b9d2f-etcd-3.5/bin/etcd --debug",
    ],
)
def test_an_option_keeps_what_identifies_a_build(word):
    assert redaction.redact_argument(word) == word
    assert redaction.list_argument_secrets([word]) == []


@pytest.mark.parametrize(
    "word",
    [
        f"--setting=API_KEY={COMMIT}",
        f"--setting=BROKER=amqp://app:{COMMIT}@mq",
        f"--agent=/builds/1/app --token {COMMIT}",
        "--setting=HOOK=https://hooks.example/services/0c5h7a1k9w3m2p8q4r6s1v3x5z7b9d2f",
    ],
)
def test_a_secret_that_looks_like_a_build_is_hidden(word):
    [secret] = re.findall(r"[a-z\d]{32,}", word)
    assert secret not in redaction.redact_argument(word)
    assert secret in redaction.list_argument_secrets([word])


def test_files_of_variables_count_under_their_usual_names_and_in_subdirectories(tmp_path):
    (tmp_path / "config").mkdir()
    wanted = {tmp_path / name for name in (".env", ".env.local", "prod.env", "config/.env")}
    for path in (*wanted, tmp_path / "environment.txt"):
        path.touch()
    assert {*_list_dotenv_files(tmp_path)} == wanted
