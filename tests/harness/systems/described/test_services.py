"""The keys of services and jobs in a system file."""

import pytest

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.described.file import read_description
from splitbrain.harness.systems.described.reading import InvalidSystemFile
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.worlds.services import RestartPolicy


@pytest.fixture
def read(tmp_path):
    def read_text(text):
        (tmp_path / "s.toml").write_text(text.replace("; ", "\n"))
        return read_description(str(tmp_path / "s.toml"))

    return read_text


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("command = 'a'; restart = 'yes'", 'restart: must be "no", "always"'),
        ("restart = 'yes'; service.a.command = 'a'", "s.toml: restart: must be"),
        (
            "compose = 'c.yaml'; restart = 'always'",
            "restart: it cannot be combined with `compose`; set it in",
        ),
        (
            "compose = 'c.yaml'; service.a.command = 'a'",
            "service.a.command: it cannot be combined with `compose`",
        ),
        ("first_command = 'a'", "first_command: the other nodes need a `command`"),
        ("command = 'a'; first_command = 'a {x}'", "first_command: no placeholder {x}"),
        ("command = 'a'; env.'A=B' = 1", "env: 'A=B' cannot be the name of a variable"),
        ("ready = 'a'; service.a.command = 'a'", "ready: it cannot be combined with `service`"),
        ("command = 'a'; port = 1; prepare.request = 'GET /'", "prepare: the replica has not started yet"),
        ("service.a = { command = 'a', setup = 'b', prepare = 'c' }", "another name for `prepare`"),
        ("service.a.port = 1", "service.a: it needs `command`, or `prepare`"),
        (
            "service.a = { prepare = 'a', replicas = 2 }",
            "service.a.replicas: a service without `command` is a job",
        ),
        ("service.a.prepare = 'a'", "all are jobs"),
        (
            "services = ['j']; service.a.command = 'a'; service.j.prepare = 'j'",
            "services: j has no `command`",
        ),
        (
            "requests_to = 'j'; service.a.command = 'a'; service.j.setup = 'j'",
            "requests_to: j has no `command`",
        ),
        (
            "service.a.command = 'a {x}'; service.j.prepare = { command = 'j', save.x = '.' }",
            "no placeholder {x}",
        ),
    ],
)
def test_a_mistake_names_its_key(read, text, message):
    with pytest.raises(InvalidSystemFile) as raised:
        read(text)
    assert message in str(raised.value)


def test_the_top_level_has_the_defaults_of_the_tables(read):
    description = read(
        "requests_to = 'a'; restart = 'on-failure:2'; env = { X = 1, Y = 2 }; grace = 3; "
        "service.a.command = 'a'; "
        "service.j.prepare = 'j'; service.b = { command = 'b', restart = 'no', env.Y = 3, replicas = 2 }"
    )
    a, job, b = description.start_order
    assert (a.restart, a.env, a.grace_seconds) == (RestartPolicy("on-failure", 2), {"X": "1", "Y": "2"}, 3)
    assert (b.restart, b.env) == (RestartPolicy("no"), {"X": "1", "Y": "3"})
    assert job.prepare[0].env == a.env
    assert description.node_names == ["a", "b-1", "b-2"]


def test_a_table_beside_compose_is_no_service_with_a_command(read):
    description = read("compose = 'c.yaml'; requests_to = 'a'; service.a.after_start = 'unseal'")
    assert (description.services, description.options["services"]) == ({}, "*")


@pytest.mark.parametrize(
    ("text", "options", "message"),
    [
        ("command = 'a'; first_command = 'b'", {"agent": ["c"]}, "--agent: it cannot replace both"),
        ("command = 'a'; first_command = 'b'", {"upgrade_to": ["c"]}, "--upgrade-to: it cannot replace both"),
        ("restart = 'always'", {"adopted": True}, "restart: it has no effect"),
    ],
)
def test_an_option_that_would_override_a_key_is_refused(read, text, options, message):
    assert message in DescribedSystem(read(text)).find_deployment_error(Options(("n1",), 1, **options))
