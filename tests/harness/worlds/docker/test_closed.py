"""A Compose run gets none of the user's requests, and can be kept from all hosts outside it.

All traffic stays in the private engine's network namespace.
"""

import json
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from splitbrain.harness.worlds.docker.cluster import Docker
from splitbrain.harness.worlds.docker.compose_file import find_compose_command
from tests.harness.worlds.docker.runs import cuts, run_on_engine
from tests.support import file_store
from tests.support.commands import PYTEST, SPLITBRAIN, get_only_run, require_programs, run, run_test

PYTHON = str(Path(sys.executable).resolve())
ROUTE = {
    "traefik.enable": "true",
    "traefik.http.routers.shop.rule": "PathPrefix(`/`)",
    "traefik.http.services.shop.loadbalancer.server.port": "8080",
}
SYSTEM = f'compose = "compose.yaml"\nservices = ["web"]\n{file_store.REQUESTS}'
SHORT = ("--system=s.toml", "--nemesis=none", "--time-limit=1", "--rate=30")
PROXY_PORT = 8000


@pytest.fixture
def web(engine, compose, image):
    yield {
        "image": image,
        "command": [PYTHON, "/server.py", "/data"],
        "volumes": [f"{file_store.__file__}:/server.py:ro", "/data"],
        "expose": ["8080"],
        "stop_grace_period": "0s",
    }
    assert (engine.left(), cuts(engine)) == ([], [])


def write_project(directory, services, **rest):
    (directory / "compose.yaml").write_text(json.dumps({"services": services, **rest}))
    (directory / "s.toml").write_text(SYSTEM)


@contextmanager
def start_users_stack(directory):
    command = [*find_compose_command(), "--project-name=shop", f"--file={directory}/compose.yaml"]
    try:
        subprocess.run([*command, "up", "--detach"], check=True, capture_output=True)
        yield
    finally:
        subprocess.run([*command, "down", "--volumes", "--timeout=0"], check=True, capture_output=True)


@contextmanager
def start_on_engines_machine(engine, *command):
    with subprocess.Popen(engine.inside(command)) as process:
        try:
            yield
        finally:
            process.kill()


def start_far_host(engine, directory):
    """Serve at 203.0.113.1, in a network namespace to which the engine's machine routes."""
    pid = engine.locate("").parts[2]
    near = " ".join(engine.inside(["ip"]))
    script = f"""
        ip link add far type veth peer name near netns {pid}
        ip address add 203.0.113.1/24 dev far; ip link set far up
        {near} address add 203.0.113.2/24 dev near; {near} link set near up
        exec "$@"
    """
    server = (PYTHON, file_store.__file__, str(directory))
    return start_on_engines_machine(engine, "unshare", "--net", "sh", "-ec", script, "sh", *server)


def run_script(engine, directory, script, **options):
    """Run a scripted test on the project, and return what it printed."""
    mark = f"@pytest.mark.splitbrain(compose='compose.yaml', services=['web'], **{options!r})"
    (directory / "test_it.py").write_text(f"import pytest\n{script.replace('@mark', mark)}")
    done = run(engine.inside([*PYTEST, "-s"]), directory)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


# --- Labels

USERS_REQUESTS = f"""
import json, subprocess, urllib.request, uuid

def ask(path, port={PROXY_PORT}, **request):
    request = urllib.request.Request(f"http://127.0.0.1:{{port}}{{path}}", **request)
    return urllib.request.build_opener(urllib.request.ProxyHandler({{}})).open(request).read()

def is_routed(text):
    try:
        return text in ask("/api/rawdata", port={PROXY_PORT + 1}).decode()
    except OSError:
        return False

@mark
def test_requests(cluster):
    # Traefik has seen the run's other containers once it routes to the one that started last.
    cluster.wait_until(lambda: is_routed("/beacon"), timeout=60)
    cluster.wait_until(lambda: cluster.request("web", "GET", "/", port=8080))
    keys = [f"/{{uuid.uuid4()}}" for _ in range(20)]
    for key in keys:
        ask(key, method="PUT", data=b"1")
    taken = [key for key in keys if cluster.request("web", "GET", key, port=8080).status == 200]
    print(f"the run took {{len(taken)}} of 20")
    docker = lambda *words: subprocess.check_output(["docker", *words], text=True).strip()
    web = docker("ps", "--quiet", "--filter=name=splitbrain-.*-web-1")
    (network,) = json.loads(docker("inspect", web))[0]["NetworkSettings"]["Networks"].values()
    print("it has a route:", is_routed(f"//{{network['IPAddress']}}:"))
"""


@pytest.fixture
def traefik(engine):
    require_programs("traefik")
    return [
        shutil.which("traefik"),
        f"--providers.docker.endpoint={engine.url}",
        "--providers.providersThrottleDuration=100ms",
        f"--entrypoints.web.address=:{PROXY_PORT}",
        f"--entrypoints.traefik.address=127.0.0.1:{PROXY_PORT + 1}",
        "--api.insecure",
        "--global.checkNewVersion=false",
    ]


@pytest.mark.parametrize(
    ("source", "share", "taken"),
    [
        ("file", "", 0),
        ("file", ",web.labels", 10),
        ("image", "", 0),
        pytest.param("image", ",web.labels", 10, marks=pytest.mark.nightly),
        pytest.param("default rule", "", 0, marks=pytest.mark.nightly),
    ],
)
def test_traefik_sends_the_run_none_of_the_users_requests(
    engine, web, traefik, tmp_path, source, share, taken
):
    beacon = {**web, "depends_on": ["web"], "labels": {"traefik.http.routers.b.rule": "Path(`/beacon`)"}}
    if source == "file":
        web["labels"] = ROUTE
    elif source == "image":
        labels = "".join(f"LABEL {name}={json.dumps(value)}\n" for name, value in ROUTE.items())
        (tmp_path / "Dockerfile").write_text(f"FROM {web.pop('image')}\n{labels}")
        web["build"] = "."
    else:
        traefik.append("--providers.docker.defaultRule=PathPrefix(`/`)")
    write_project(tmp_path, {"web": web})
    with start_users_stack(tmp_path), start_on_engines_machine(engine, *traefik):
        (tmp_path / "compose.override.yaml").write_text(json.dumps({"services": {"beacon": beacon}}))
        # Traefik has no route to a closed network, whatever its labels.
        output = run_script(engine, tmp_path, USERS_REQUESTS, share=f"beacon.labels{share}", egress="allow")
    assert f"the run took {taken} of 20\nit has a route: {bool(share)}" in output
    notes = (tmp_path / "store/latest/nodes/isolation.txt").read_text()
    assert ("web: the run drops the labels" in notes) == (not share and source != "default rule")


def test_a_projects_own_traefik_still_routes_unless_the_users_copy_runs(engine, web, traefik, tmp_path):
    socket = engine.url.removeprefix("unix://")
    proxy = {
        "image": web["image"],
        "command": ["/traefik", "--providers.docker", "--entrypoints.web.address=:8080", traefik[-1]],
        "volumes": [f"{traefik[0]}:/traefik:ro", f"{socket}:/var/run/docker.sock"],
    }
    write_project(tmp_path, {"web": {**web, "labels": ROUTE}, "proxy": proxy})
    script = """
@mark
def test_proxy(cluster):
    write = lambda: cluster.request("proxy", "PUT", "/k", body="1", port=8080)
    cluster.wait_until(lambda: write().status == 200, timeout=60)
    assert cluster.request("web", "GET", "/k", port=8080).status == 200
"""
    run_script(engine, tmp_path, script, share=socket, egress="deny")
    with start_users_stack(tmp_path):
        refused = run_on_engine(engine, tmp_path, *SHORT, f"--share={socket}")
    assert "the container shop-web-1 has the same as web" in refused["summary"]


def test_the_nodes_of_an_image_do_not_inherit_its_labels(engine, web, other_image, tmp_path):
    with (other_image() / "Dockerfile").open("a") as file:
        file.write("LABEL autoheal=true maintainer=me\nENV VIRTUAL_HOST=shop.example\n")
    script = """
import json, subprocess

@pytest.mark.splitbrain(image="image", system="s.toml", nodes=1)
def test_labels(cluster):
    node = subprocess.check_output(["docker", "ps", "--quiet", "--filter=name=-n1"], text=True).strip()
    config = json.loads(subprocess.check_output(["docker", "inspect", node]))[0]["Config"]
    assert {"autoheal": "", "maintainer": "me", "traefik.enable": "false"}.items() <= config["Labels"].items()
    assert "VIRTUAL_HOST=" in config["Env"]
    assert b"reject" in subprocess.check_output(["nft", "list", "ruleset", "inet"])
"""
    require_programs("nft")
    (tmp_path / "s.toml").write_text("command = \"sh -c 'while :; do :; done'\"")
    run_script(engine, tmp_path, script)


# --- Egress

PROBE = """
import socket, sys
for name, address in (("the host", "198.51.100.1"), ("a far host", "203.0.113.1"), ("its peer", "peer")):
    try:
        socket.create_connection((address, 8080), 3).close()
        print("reaches", name, flush=True)
    except OSError as error:
        print(name, error, flush=True)
"""


@pytest.mark.parametrize(
    ("egress", "reached"), [("allow", ["the host", "a far host", "its peer"]), (None, ["its peer"])]
)
def test_by_default_a_service_reaches_only_the_run(engine, web, tmp_path, egress, reached):
    (tmp_path / "probe.py").write_text(PROBE)
    (tmp_path / "real.env").write_text("DATABASE_URL=postgres://app:hunter2@203.0.113.1:8080/app")
    check = ["CMD", PYTHON, "-c", "import socket; socket.create_connection(('127.0.0.1', 8080))"]
    node = {
        **web,
        "command": ["sh", "-c", f"{PYTHON} /probe.py; exec {PYTHON} /server.py /data"],
        "volumes": [*web["volumes"], "./probe.py:/probe.py:ro"],
        "depends_on": {"peer": {"condition": "service_healthy"}},
        "env_file": "real.env",
    }
    peer = {**web, "healthcheck": {"test": check, "interval": "200ms", "retries": 300}}
    networks = {"default": {"ipam": {"config": [{"subnet": "198.51.100.0/24"}]}}}
    write_project(tmp_path, {"web": node, "peer": peer}, networks=networks)
    (tmp_path / "s.toml").write_text(f'egress = "{egress}"\n{SYSTEM}' if egress else SYSTEM)
    with (
        start_far_host(engine, tmp_path),
        start_on_engines_machine(engine, PYTHON, file_store.__file__, str(tmp_path)),
    ):
        document = run_test(tmp_path, *SHORT, "--nemesis=kill", "--time-limit=3", prefix=engine.inside([]))
    found = get_only_run(document)
    assert found["outcome"] == "valid", found["summary"]
    log = Path(found["path"], "nodes/web/log").read_text().splitlines()
    assert {one for one in log if one.startswith("reaches")} == {f"reaches {one}" for one in reached}
    for text in (document["text"], Path(found["path"], "nodes/isolation.txt").read_text()):
        assert "web names the outside host 203.0.113.1 in DATABASE_URL" in text
        assert "hunter2" not in text


@pytest.mark.parametrize(
    ("failure", "is_blocked"),
    [("import socket; socket.create_connection(('203.0.113.1', 8080), 3)", True), ("1 / 0", False)],
)
def test_a_failure_names_the_setting_if_a_service_has_tried_to_reach_outside(
    engine, web, tmp_path, failure, is_blocked
):
    write_project(tmp_path, {"web": web, "worker": {**web, "command": [PYTHON, "-c", failure]}})
    (tmp_path / "s.toml").write_text(SYSTEM.replace('["web"]', '["web", "worker"]'))
    with start_far_host(engine, tmp_path):
        document = run_test(tmp_path, *SHORT, prefix=engine.inside([]))
    assert get_only_run(document)["outcome"] != "valid"
    assert ("worker could not reach a host" in document["text"]) == is_blocked, document["text"]


@pytest.mark.parametrize(
    ("line", "is_early", "is_found"),
    [
        ("dial tcp: lookup api.pay.example on 127.0.0.11:53: server misbehaving", False, True),
        ("dial tcp: lookup db on 127.0.0.11:53: server misbehaving", False, False),
        ("java.net.UnknownHostException: db", False, False),
        ("socket.gaierror: [Errno -3] Temporary failure in name resolution", True, True),
        ("connect to 203.0.113.1: Connection refused", True, False),
    ],
)
def test_the_name_of_a_killed_service_is_no_outside_host(tmp_path, line, is_early, is_found):
    (tmp_path / "web").mkdir()
    (tmp_path / "web/log").write_text(f"started\n{line}\n")
    found = Docker().find_blocked_connection(tmp_path, has_failed_early=is_early)
    assert found == "web could not reach a host (line 2 of its log)" * is_found


@pytest.mark.nightly
@pytest.mark.parametrize("command", ["hunt", "night"])
def test_a_hunt_and_a_night_name_outside_hosts_before_their_first_run(engine, web, tmp_path, command):
    write_project(tmp_path, {"web": {**web, "environment": {"PGHOST": "db.example"}}})
    (tmp_path / "plan.toml").write_text('[[runs]]\nworkload = "register"\nnemesis = ["kill", "pause"]')
    words = ["--trials=1"] if command == "hunt" else ["plan.toml"]
    done = run(engine.inside([*SPLITBRAIN, command, "--system=s.toml", "--time-limit=3", *words]), tmp_path)
    assert done.stdout.startswith("web names the outside host db.example in PGHOST"), done.stderr
    assert done.stdout.count("db.example") == 1


# --- Conflicts and settings


def test_a_fixed_subnet_that_the_users_stack_has_is_explained(engine, web, tmp_path):
    networks = {"default": {"ipam": {"config": [{"subnet": "198.51.100.0/24"}]}}}
    write_project(tmp_path, {"web": web}, networks=networks)
    with start_users_stack(tmp_path):
        found = run_on_engine(engine, tmp_path, *SHORT)
    assert "198.51.100.0/24, which overlaps that of your network shop_default" in found["summary"]


def test_a_setting_reaches_a_secret(engine, web, tmp_path):
    web["command"] = ["sh", "-c", f"cat /run/secrets/token; echo; exec {PYTHON} /server.py /data"]
    web["secrets"] = ["token"]
    write_project(tmp_path, {"web": web}, secrets={"token": {"environment": "TOKEN"}})
    (tmp_path / ".env").write_text("TOKEN=from-the-file")
    (tmp_path / "s.toml").write_text(f'{SYSTEM}\n[settings]\nTOKEN = "default"')
    found = run_on_engine(engine, tmp_path, *SHORT, "--setting=TOKEN=from-the-setting")
    assert "from-the-setting" in Path(found["path"], "nodes/web/log").read_text()


def test_an_image_that_cannot_be_had_is_named(engine, web, tmp_path):
    write_project(tmp_path, {"web": {**web, "image": "127.0.0.1:1/missing"}})
    found = run_on_engine(engine, tmp_path, *SHORT)
    assert found["outcome"] == "setup failed"
    assert "127.0.0.1:1" in found["summary"]


def test_a_fresh_image_with_a_periodic_pull_policy_is_not_pulled(engine, web, tmp_path):
    name = "127.0.0.1:1/fresh:1"
    assert engine.docker("tag", web["image"], name).returncode == 0
    write_project(tmp_path, {"web": {**web, "image": name, "pull_policy": "daily"}})
    found = run_on_engine(engine, tmp_path, *SHORT)
    assert found["outcome"] == "valid", found["summary"]


def test_a_fixed_address_works_on_an_external_network_whose_subnet_the_file_has(engine, web, tmp_path):
    web["networks"] = {"outer": {"ipv4_address": "198.51.100.5"}}
    outer = {"external": True, "ipam": {"config": [{"subnet": "198.51.100.0/24"}]}}
    write_project(tmp_path, {"web": web}, networks={"outer": outer})
    found = run_on_engine(engine, tmp_path, *SHORT)
    assert found["outcome"] == "valid", found["summary"]


def test_one_different_label_does_not_hide_that_the_users_copy_has_the_same_route(engine, web, tmp_path):
    socket = engine.url.removeprefix("unix://")
    write_project(tmp_path, {"web": {**web, "labels": {**ROUTE, "release": "1"}}})
    with start_users_stack(tmp_path):
        logs = {**web, "volumes": [*web["volumes"], f"{socket}:/var/run/docker.sock"]}
        write_project(tmp_path, {"web": {**web, "labels": {**ROUTE, "release": "2"}}, "logs": logs})
        found = run_on_engine(engine, tmp_path, *SHORT, f"--share={socket}")
    assert "the container shop-web-1 has the same as web" in found["summary"]
