"""Each route from a Compose file to a verdict, with a real engine and the real Compose."""

import json
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import antithesis
import pytest

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker.compose_file import find_compose_command
from tests.harness.worlds.docker import stand_ins
from tests.support.commands import (
    PYTEST,
    ROOT,
    SPLITBRAIN,
    build_environment,
    get_only_run,
    replace_in,
    run,
    run_test,
    write_example,
)

STALE = (
    "--system=store.toml",
    "--nemesis=partition:green",
    "--time-limit=4",
    "--rate=60",
    "--setting=READS=local",
)


@pytest.fixture(scope="module")
def compose(engine):
    try:
        find_compose_command()
    except SetupError as error:
        pytest.skip(str(error))


@pytest.fixture(scope="module")
def _node_image(engine, compose):
    stand_ins.build_node(engine.url)


@pytest.fixture
def example(_node_image, tmp_path):
    return write_example("compose", tmp_path)


@pytest.fixture(autouse=True)
def _leaves_nothing(engine):
    yield
    assert list_leftovers(engine) == []


def list_leftovers(engine):
    return [*engine.left(), *engine.docker("volume", "ls", "--quiet").stdout.split()]


def run_on_engine(engine, directory, *options):
    return get_only_run(run_test(directory, *options, prefix=engine.inside([])))


def test_a_table_of_requests_finds_the_bug_and_services_keep_their_names(engine, example):
    found = run_on_engine(engine, example, *STALE)
    assert "Stale reads" in found["symptoms"]
    assert "partition of green from red blue" in Path(found["report"]).read_text()
    assert "green serves" in Path(found["path"], "nodes/green/log").read_text()


def test_a_client_program_finds_the_bug(engine, example):
    client = ROOT / "harness/cli/examples/client.js"
    shutil.copy(client, example)
    (example / "launch").write_text("#!/bin/sh\nexec node client.js")
    (example / "launch").chmod(0o755)
    assert "Stale reads" in run_on_engine(engine, example, *STALE, "--client=./launch")["symptoms"]


SCRIPT = """
import pytest

@pytest.mark.splitbrain(compose="compose.yaml", services=["a", "b"], assertions=True)
def test_stack(cluster):
    cluster.request("b", "GET", "/break", port=8080)
    cluster.restart("b")
    cluster.wait_until(lambda: cluster.request("b", "GET", "/", port=8080))
    assert cluster.wait_until(lambda: cluster.request("proxy", "GET", "/", port=8080)).status == 204
"""


def test_a_scripted_test_needs_no_adapter_and_assertions_survive_a_restart(engine, compose, image, tmp_path):
    node = {
        "image": image,
        "user": "1234",
        "environment": {"PYTHONPATH": "/packages"},
        # Some SDKs truncate their file.
        "command": [
            "sh",
            "-c",
            f': > "$${{ANTITHESIS_SDK_LOCAL_OUTPUT:-/dev/null}}"; exec {Path(sys.executable).resolve()} '
            "/app/node.py",
        ],
        "volumes": [
            f"{ROOT}/tests/support/asserting_node.py:/app/node.py:ro",
            f"{Path(antithesis.__path__[0]).parent}:/packages:ro",
            "/scratch",
        ],
        "healthcheck": {
            "test": ["CMD", "grep", "-q", ":1F90 ", "/proc/net/tcp"],
            "interval": "200ms",
            "retries": 100,
        },
    }
    services = {"a": node, "b": node, "proxy": node, "migration": {"image": image, "command": ["true"]}}
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services}))
    (tmp_path / "test_stack.py").write_text(SCRIPT)
    done = run(engine.inside(PYTEST), tmp_path)
    assert "1 failed" in done.stdout, done.stdout
    assert "assertions: invalid: Failed: “the path is harmless” on b." in done.stdout
    assert "script: " not in done.stdout
    assert "GET /" in (tmp_path / "store/latest/nodes/proxy/log").read_text()


@pytest.mark.parametrize("moment", ["-red-1", pytest.param("main", marks=pytest.mark.nightly)])
def test_nothing_is_left_after_sigkill(engine, example, moment):
    replace_in(
        example / "compose.yaml", "  build: .", '  build: .\n  restart: always\n  volumes: ["/scratch"]'
    )
    command = engine.inside(
        [*SPLITBRAIN, "test", "--system=store.toml", "--nemesis=pause", "--time-limit=60"]
    )
    with subprocess.Popen(
        command, cwd=example, env=build_environment(), stdout=subprocess.PIPE, text=True
    ) as harness:
        if moment == "main":
            assert any("pause" in line and " main " in line for line in harness.stdout)
        while moment != "main" and not any(name.endswith(moment) for name in engine.left()):
            assert harness.poll() is None
        harness.send_signal(signal.SIGKILL)
    deadline = time.monotonic() + 60
    while left := list_leftovers(engine):
        assert time.monotonic() < deadline, left
        time.sleep(0.2)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("file", "old", "new", "message"),
    [
        (
            "store.toml",
            "port = 8080",
            "port = 8000",
            "red does not listen on port 8000, but on 8080: check `port` in store.toml",
        ),
        ("server.js", "listen(8080,", "listen(8080, '127.0.0.1',", "listens on port 8080 only at localhost"),
        ("server.js", "const values", "throw Error('no licence'); const values", "has exited with status 1"),
        ("compose.yaml", "connect(8080", "connect(1", "fails its health check"),
        ("Dockerfile", "server.js .", "gone.js .", "compose.yaml does not start: "),
    ],
)
def test_a_project_that_cannot_serve_gets_one_sentence(engine, example, file, old, new, message):
    replace_in(example / file, old, new)
    found = run_on_engine(engine, example, "--system=store.toml")
    assert found["outcome"] == "setup failed"
    assert message in found["summary"].partition("\n")[0]


@pytest.mark.nightly
def test_a_night_a_hunt_and_shrinking_start_the_project_for_each_run(engine, example):
    (example / "plan.toml").write_text(
        '[[runs]]\nsystem = "store.toml"\nworkload = "register"\nnemesis = ["kill:green", '
        '"pause:blue"]\ntime-limit = 12'
    )
    night = json.loads(run(engine.inside([*SPLITBRAIN, "night", "--json", "plan.toml"]), example).stdout)
    assert [one["outcome"] for one in night["runs"]] == ["valid", "valid"]
    assert "done" not in (example / "store/summary.md").read_text().partition("<details>")[2]
    hunt = [
        "hunt",
        "--json",
        "--system=store.toml",
        "--nemesis=partition",
        "--interval=3",
        "--fault-duration=2",
        "--time-limit=8",
        "--trials=2",
    ]
    runs = json.loads(run(engine.inside([*SPLITBRAIN, *hunt]), example).stdout)["runs"]
    failed = next(one["path"] for one in runs if one["outcome"] == "invalid")
    assert "add --trust" in run(engine.inside([*SPLITBRAIN, "shrink", failed]), example).stderr
    shrink = ["shrink", "--trust", "--budget=90s", "--jobs=2", "--out=small.json", failed]
    shrunk = run(engine.inside([*SPLITBRAIN, *shrink]), example)
    assert shrunk.returncode == 0, shrunk.stderr
    assert json.loads((example / "small.json").read_text())["names"] == ["red", "green", "blue"]
    assert "1 failed" in run(engine.inside([*PYTEST, "test_small.py"]), example).stdout


@pytest.mark.nightly
def test_files_that_a_running_container_uses_are_left_alone(engine, example, image):
    replace_in(example / "compose.yaml", "  build: .", '  build: .\n  volumes: [".:/data"]')
    engine.docker("run", "--detach", "--name=live", f"--volume={example}:/data", image, "sleep", "600")
    found = run_on_engine(engine, example, "--system=store.toml")
    engine.docker("rm", "--force", "live")
    assert "which the container live is using" in found["summary"]


# --- Built-in adapters


@pytest.fixture
def certificate(tmp_path):
    """Write server.pem and server.key, which serve as the authority's, the servers' and the client's."""
    command = (
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 -out "
        "server.pem -keyout server.key"
    )
    subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
    return "--tls=server.pem,server.key"


def write_services(directory, services, **rest):
    (directory / "compose.yaml").write_text(json.dumps({"services": services, **rest}))


@pytest.mark.nightly
def test_etcd_on_another_port_with_tls(engine, compose, tmp_path, certificate):
    stand_ins.build(engine.url, "etcd", ["etcd"], stand_ins.ETCD)
    names = ("one", "two", "three")
    variables = {
        "ETCD_INITIAL_CLUSTER": ",".join(f"{name}=http://{name}:2380" for name in names),
        "ETCD_LISTEN_PEER_URLS": "http://0.0.0.0:2380",
        "ETCD_LISTEN_CLIENT_URLS": "https://0.0.0.0:4001",
        "ETCD_CERT_FILE": "/tls/server.pem",
        "ETCD_KEY_FILE": "/tls/server.key",
    }
    services = {
        name: {
            "image": "etcd",
            "volumes": [".:/tls:ro"],
            "environment": {
                **variables,
                "ETCD_NAME": name,
                "ETCD_INITIAL_ADVERTISE_PEER_URLS": f"http://{name}:2380",
                "ETCD_ADVERTISE_CLIENT_URLS": f"https://{name}:4001",
            },
        }
        for name in names
    }
    write_services(tmp_path, services)
    options = ("--system=etcd", "--compose=compose.yaml", "--workload=register", "--nemesis=partition,kill")
    found = run_on_engine(engine, tmp_path, *options, "--time-limit=30", "--ports=2379:4001", "--tls=on")
    assert found["outcome"] == "valid", found["summary"]


@pytest.mark.nightly
def test_redis_with_a_password_and_a_client_certificate(engine, compose, tmp_path, certificate):
    stand_ins.build(engine.url, "redis", ["redis-server"], stand_ins.REDIS)
    files = {"CERT": "server.pem", "KEY": "server.key", "CA": "server.pem"}
    variables = {f"REDIS_TLS_{name}_FILE": f"/tls/{file}" for name, file in files.items()}
    variables |= {"REDIS_PASSWORD": "se cret", "REDIS_TLS_ENABLED": "yes", "REDIS_TLS_PORT_NUMBER": "6380"}
    write_services(
        tmp_path, {"cache": {"image": "redis", "volumes": [".:/tls:ro"], "environment": variables}}
    )
    options = ("--system=redis", "--compose=compose.yaml", "--workload=register", "--time-limit=4")
    found = run_on_engine(engine, tmp_path, *options, "--ports=6379:6380", certificate)
    assert found["outcome"] == "valid", found["summary"]


@pytest.mark.nightly
def test_postgres_with_its_password_in_a_secret(engine, compose, tmp_path):
    stand_ins.build_postgres(engine.url, "postgres")
    (tmp_path / "password").write_text("it's\n")
    variables = {"POSTGRES_USER": "shop", "POSTGRES_PASSWORD_FILE": "/run/secrets/password", "PGPORT": "6432"}
    service = {"image": "postgres", "environment": variables, "secrets": ["password"]}
    write_services(tmp_path, {"db": service}, secrets={"password": {"file": "password"}})
    options = (
        "--system=postgres",
        "--compose=compose.yaml",
        "--workload=set",
        "--nemesis=kill",
        "--time-limit=16",
    )
    found = run_on_engine(engine, tmp_path, *options, "--ports=5432:6432")
    assert found["outcome"] == "valid", found["summary"]
