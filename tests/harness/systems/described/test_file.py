import shlex
import subprocess

import pytest

from splitbrain.harness import registry
from splitbrain.harness.options import WrongOption, get_option_value, parse_options, resolve, validate
from splitbrain.harness.options.rerun import spec_to_arguments
from splitbrain.harness.systems import Exemption, Maintainable, System
from splitbrain.harness.systems.described.file import read_description
from splitbrain.harness.systems.described.reading import InvalidSystemFile
from splitbrain.harness.systems.described.templates import fill_placeholders
from splitbrain.harness.trust import TrustRequired, check_run_is_allowed

TOP = 'command = "sh -c true"\nnodes = 3\nport = 80\n'
READ = 'read = { request = "GET /{key}" }\n'
WRITE = 'write = { request = "PUT /{key}", body = "{value}" }\n'
COMPLETE = f'{TOP}promises = ["register"]\n[http]\n{READ}{WRITE}'


@pytest.fixture
def write(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def write_file(text, name="s.toml"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
        return name

    return write_file


def check(*words):
    options = parse_options(["--world=netns", *words])
    resolve.choose_world(options)
    validate.validate_options(options)
    return options


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("prot = 1", "prot: no such key; did you mean port?"),
        ('port = "80"', "port: expected `int`, got `str`"),
        ("logs.fails = []", "logs.fails: no such key; did you mean fail?"),
        ("logs.fail = ['a(']", "logs.fail: 'a(' is not a regular expression: missing )"),
        ("logs.ignore = ['a|']", "logs.ignore: 'a|' matches even an empty line"),
        ('logs.fail = ["\\bword"]', "has a line break or a backspace"),
        ("logs.fail = [1]", "logs.fail: must be a list of regular expressions"),
        ("findings.fail = ['leaks']", "findings.fail: 'leaks' is no kind of finding; there are latency"),
        ("findings.fails = []", "findings.fails: no such key; did you mean fail?"),
        ("port = 0", "port: expected `int` >= 1"),
        (
            "services:\n  a: {}",
            "looks like YAML, but a system file is TOML; give a Compose file as --compose",
        ),
        ('recovery = "soon"', 'recovery: must be a time like "20s"'),
        ('command = "x {peer}"', "command: no placeholder {peer}; there are node, number"),
        ('command = "x \'"', "command: no closing quotation"),
        ('command = "x"\ncompose = "c.yaml"', "either `command` or `compose`"),
        ('command = "x"\n[settings]\nsize = [1]', "settings.size: it would have no effect"),
        (f"[http]\n{READ}", "port: HTTP requests need the port"),
        (f"port = 80\n[http]\n{READ}nodes = 3", "http.nodes: no such key; move it above the first [table]"),
        (f'{TOP}[http]\nread = "GET /"', "http.read: must be a table"),
        (f"{TOP}[http.raed]", "http.raed: no such key; did you mean read?"),
        (f"{TOP}[http.read]", "http.read: it needs `request`"),
        (f'{TOP}[http.read]\nrequest = "/a/{{key}}"', "http.read.request: must be a method and a path"),
        (f'{TOP}[http.read]\nrequest = "GET /a"', "http.read: its request, body or headers must have {key}"),
        (f'{TOP}[http.read]\nrequest = "GET /{{key|hex}}"', "the filters are |base64, |shell"),
        (
            f'{TOP}[http.read]\nrequest = "GET /{{key}}{{env:NO_SUCH}}"',
            "the environment has no variable NO_SUCH",
        ),
        (f'{TOP}[http.read]\nrequest = "GET /{{key}}"\nfail = "5xx"', "http.read.fail: '5xx' is no response"),
        (f'{TOP}[http.read]\nrequest = "GET /{{key}}"\nfail = 404\nmissing = 404', "404 cannot mean both"),
        (f'{TOP}[http.read]\nrequest = "GET /{{key}}"\nmismatch = 409', "it is only for cas, create"),
        ("nodes = 1001", "nodes: the number of nodes exceeds the limit of 1,000"),
        ("[hunt]\nnodes = [3, 5000]", "hunt.nodes: the number of nodes exceeds"),
        pytest.param("#" * (2 << 20), "the system file exceeds the limit of 1 MB", id="large"),
        ('command = "x {nodes}"\n[settings]\nnodes = [7]', "settings.nodes: {nodes} is a built-in"),
        ('command = "x 2>&1"', "without a shell, so 2>&1 would be an argument"),
        ('client = "make && ./x"', "without a shell, so && would be an argument"),
        ('service.a.command = "x > out.log"', "without a shell, so > would be an argument"),
        ('service.a = { command = "x", setup = "x 2>/dev/null" }', "without a shell"),
        (
            'requests_to = "a"\nservices = ["a"]\nservice.a.command = "x"\n'
            'service.b = { command = "x", replicas = 1000 }',
            "the replicas of all services up to service.b: the number of nodes exceeds the limit of 1,000",
        ),
        ('command = "x ${HOME}"', "write {HOME|literal}"),
        ('command = "x {env:A:b}"', "{env:NAME:-default}"),
        (
            '[promises.set]\nunless = "rain"',
            'promises.set.unless: must be "crash", "power cut" or "failover"',
        ),
        ('[promises.set]\nloses = "2s"', "promises.set.loses: it needs the fault"),
        ('[promises.set]\nunless = "crash"\nloses = "soon"', "promises.set.loses: "),
    ],
)
def test_a_mistake_gets_one_line_with_its_key(write, text, message):
    with pytest.raises(InvalidSystemFile) as error:
        read_description(write(text))
    assert str(error.value).startswith("s.toml: ")
    assert message in str(error.value)
    assert "\n" not in str(error.value)


@pytest.mark.parametrize(
    ("text", "words", "message"),
    [
        (COMPLETE.replace(WRITE, ""), (), "the workload register needs http.write, or a `client`"),
        (COMPLETE.replace("register", "lock"), (), "lock needs a `client`"),
        (COMPLETE.replace("register", "registry"), (), "no workload 'registry'"),
        ("port = 80", (), "it needs a `command` that starts a node, or a `compose` file"),
        (COMPLETE, ("--reads=stale",), "--reads=stale: it has no effect"),
        (COMPLETE, ("--world=sim",), "needs real processes"),
        (COMPLETE, ("--setting=a=1",), "s has no setting 'a'"),
    ],
)
def test_a_file_that_does_not_fit_the_run_is_refused(write, text, words, message):
    with pytest.raises(WrongOption, match=message):
        check(f"--system={write(text)}", *words)


@pytest.mark.parametrize(
    ("key", "text", "warning"),
    [
        ("client", "x --url=http://{address}/{data}", "{data} is no placeholder here"),
        ("client", "x {port}", "{port} is no placeholder here"),
        ("client", "sh -c 'x ${MODE}'", "{MODE} is no placeholder here"),
    ],
)
def test_braces_that_are_no_placeholder_stay_and_get_a_warning(write, key, text, warning):
    description = read_description(write(f'{key} = "{text}"\nsettings.MODE = 1'))
    assert (description.command or shlex.split(description.options["client"])) == shlex.split(text)
    [found] = description.warnings
    assert found.startswith(f"s.toml: {key}: {warning}")


def test_paths_start_at_the_file_and_options_override_it(write, tmp_path):
    write("", "sub/server.js")
    write("", "sub/node")
    write("", "sub/app.db")
    file = write(
        'command = "node server.js app.db {here}/x {data}"\nclient = "./server.js -v"\nassertions = true'
        "\nnodes = 3",
        "sub/s.toml",
    )
    assert read_description(file).command == [
        "node",
        f"{tmp_path}/sub/server.js",
        "app.db",
        f"{tmp_path}/sub/x",
        "{data}",
    ]
    options = check(f"--system={file}")
    assert get_option_value(options, "client") == f"{tmp_path}/sub/server.js -v"
    assert get_option_value(options, "assertions")
    assert get_option_value(check(f"--system={file}", "--client=mine"), "client") == "mine"


def test_the_rerun_command_keeps_a_node_count_that_differs_from_the_files(write):
    file = write(COMPLETE)
    assert resolve.list_node_names(check(f"--system={file}")) == ["n1", "n2", "n3"]
    spec = resolve.build_spec(check(f"--system={file}", "--nodes=5"), "register", "none")
    assert "--nodes=5" in spec_to_arguments(spec)


def test_promises_abilities_and_the_search_space_are_those_of_the_file(write):
    plain = registry.create_system(write(COMPLETE))
    assert not isinstance(plain, Maintainable)
    assert type(plain).fetch_leader_node is System.fetch_leader_node
    system = registry.create_system(
        write(
            'command = "x {size}"\nport = 1\n[promises]\nregister = "consistent-prefix"\n'
            'set = { staleness = "2s", unless = "power cut" }\n[leader]\nrequest = "GET /"\n'
            '[maintenance]\ncompact = { request = "POST /c" }\n[settings]\nsize = [100, 1, '
            "2]\n[hunt]\nnodes = [1, 5]"
        )
    )
    promises = system.promises(None)
    assert promises["register"].model == "consistent-prefix"
    assert (promises["set"].staleness, promises["set"].unless) == (
        2.0,
        (Exemption("power cut", only_loses_writes=True, covers_clean_stops=False),),
    )
    assert isinstance(system, Maintainable)
    assert system.operations == ("compact",)
    assert [(one.name, one.values) for one in system.search_space.settings] == [("size", ["1", "2"])]
    assert system.search_space.nodes == [1, 5]


@pytest.mark.parametrize("words", [["--system=s.toml"], ["--system=etcd", "--client=./client"]])
def test_a_stored_run_needs_trust_to_name_a_file_or_a_client(write, tmp_path, words):
    write(COMPLETE)
    spec = resolve.build_spec(check(*words), "register", "none")
    with pytest.raises(TrustRequired, match="command"):
        check_run_is_allowed(tmp_path / "test.json", spec, "register", "netns")


def test_settings_reach_a_shell_as_typed(write):
    command = """sh -c 'X=x && printf "%s," {S|shell} {V} ${X|literal} "$0"' '>'"""
    text = f'command = """{command}"""\n[settings]\nS = ["pa$word $(echo ran)"]\nV = [3.10]'
    description = read_description(write(text))
    values = {name: listed[0] for name, listed in description.settings.items()}
    argv = [fill_placeholders(word, values) for word in description.command]
    assert subprocess.check_output(argv, text=True) == "pa$word $(echo ran),3.10,x,>,"


def test_a_client_gets_the_port_and_the_environment(write, monkeypatch):
    monkeypatch.setenv("NAME", "a b")
    file = write('port = 80\nclient = "x {port} {env:NAME} {env:NO_SUCH:-y} {own}"')
    assert read_description(file).options["client"] == "x 80 'a b' y '{own}'"


def test_a_variable_that_no_header_can_hold_is_named(write, monkeypatch):
    monkeypatch.setenv("TOKEN", "abc\r")
    with pytest.raises(InvalidSystemFile, match="the variable TOKEN has a control character"):
        read_description(write(COMPLETE + 'headers = { Auth = "{env:TOKEN}" }'))
