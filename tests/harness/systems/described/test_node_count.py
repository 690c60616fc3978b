"""The number of nodes of a system file without `nodes` is read from its peers, and never guessed."""

from pathlib import Path

import pytest

from splitbrain import Proconsul
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.cli import main
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.systems.search import SearchSpace

REST = """
port = 8080
promises = ["register"]
http.read = { request = "GET /{key}", missing = 404 }
http.write = { request = "PUT /{key}", body = "{value}" }
"""


@pytest.fixture(autouse=True)
def own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("keys", "words", "count"),
    [
        ('command = "sleep {data}"\nnodes = 1', [], 1),
        ('command = "sleep {data}"\nnodes = 3', [], 3),
        ('command = "sleep {data}"', ["--nodes=1"], 1),
        ('command = "sleep {others:{node}:80}"', [], 3),
        ('command = "sleep --join {first}"', [], 3),
        ('command = "sleep n1:80,n2:80,n3:80"', [], 3),
        ('command = "sleep"\nenv.PEERS = "n1 n2 n3 n4 n5"', [], 5),
        ("command = 'sleep'\nprepare = \"sh -c 'echo {addresses} > peers'\"", [], 3),
        ("command = 'sleep'\nprepare = \"sh -c 'cat > peers <<E\\nn1\\nn2\\nn3\\nE'\"", [], 3),
        ('command = "sleep"\nleader.request = "GET /leader"', [], 3),
        ('command = "sleep"', ["--agent=sleep {nodes}"], 3),
    ],
)
def test_a_file_that_shows_its_size_gets_it(keys, words, count):
    Path("s.toml").write_text(keys + REST)
    assert (
        len(resolve.list_node_names(parse_run_options(["--system=s.toml", "--world=netns", *words], "test")))
        == count
    )


@pytest.mark.parametrize("command", ["test", "hunt"])
@pytest.mark.parametrize(
    "keys",
    [
        'command = "sleep {data} {node} {address}"',
        'command = "sleep -n2 -n3 --format n3"  # not {nodes}',
        'command = "sleep --config {here}/peers.conf"',
        'command = "sleep"\nready = "ping {first}"',
        'preset = "redis"',
    ],
)
def test_a_file_that_may_be_one_server_or_several_is_refused(capsys, command, keys):
    Path("s.toml").write_text(keys + REST)
    assert main([command, "--system=s.toml"]) == {"test": pytest.ExitCode.USAGE_ERROR, "hunt": 64}[command]
    assert "s.toml: nodes: it is needed" in capsys.readouterr().err


class Single(Proconsul):
    default_nodes = 1
    search_space = SearchSpace()


def test_a_hunt_starts_an_adapters_own_default():
    words = [f"--system={__name__}:Single", "--world=sim", "--workload=register"]
    assert build_trial_space(words, is_local=False).nodes == [1]
