"""What a run does with each key of a Compose file, and with a file that expands without end. No engine."""

import json
import shutil
from pathlib import Path

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker.cluster import Docker
from splitbrain.harness.worlds.docker.compose_file import read_project
from splitbrain.harness.worlds.docker.compose_keys import KEYS
from splitbrain.harness.worlds.docker.isolation import Isolation
from tests.support.commands import require_programs

pytestmark = pytest.mark.usefixtures("compose_directory")


def read(service, rest="", **options):
    Path("x.yaml").write_text(f"services:\n  a: {{image: a, {service}}}\n{rest}")
    return read_project("x.yaml", {}, **options)


def list_schema_keys(schema, node, path):
    """Yield each key below a node of the schema, with the path of its table."""
    if "$ref" in node:
        _, group, name = node["$ref"].split("/")
        node = schema[group][name]
    patterns = [one for pattern, one in node.get("patternProperties", {}).items() if pattern != "^x-"]
    for child in (*node.get("oneOf", ()), *patterns, *filter(None, [node.get("items")])):
        yield from list_schema_keys(schema, child, path)
    for key, child in node.get("properties", {}).items():
        yield path, key
        if (below := f"{path}.{key}".removeprefix("project.")) in KEYS:
            yield from list_schema_keys(schema, child, below)


@pytest.mark.nightly  # a new release of Compose fails it, whatever the commit
def test_every_key_of_the_schema_in_compose_is_classified():
    require_programs("docker-compose")
    program = Path(shutil.which("docker-compose")).read_bytes()
    start = program.rindex(b"{", 0, program.index(b'"compose_spec.json"'))
    schema, _ = json.JSONDecoder().raw_decode(program[start : start + 500_000].decode(errors="replace"))
    keys = set(list_schema_keys(schema, schema, "project"))
    assert {path for path, _ in keys} == KEYS.keys()
    assert not {(path, key) for path, key in keys if key not in KEYS[path]}


def test_an_unknown_key_stays_with_a_note(tmp_path):
    service = {"teleport": True, "x-mine": 1, "deploy": {"beam": {}}, "networks": {"n": {"warp": 9}}}
    model = {"services": {"a": service}, "networks": {"n": {"portal": 1}}, "jobs": {}}
    isolation = Isolation("x.yaml", tmp_path, model, [])
    assert isolation.model == model
    assert [note.partition(":")[0] for note in isolation.notes] == [
        "the project has the unknown key `jobs`",
        "a has the unknown key `teleport`",
        "a has the unknown key `deploy.beam`",
        "a has the unknown key `networks.warp`",
        "network n has the unknown key `portal`",
    ]


def test_harmless_keys_stay_without_a_note():
    project = read(
        "cap_add: [NET_ADMIN, cap_ipc_lock], cgroup: private, security_opt: ['no-new-privileges:true'], "
        "privileged: false, ipc: shareable, mem_limit: 1g, extra_hosts: ['b:192.0.2.1'], devices: [/dev/fuse]"
    )
    isolation = project.isolate()
    assert (isolation.notes, isolation.model["services"]) == ([], project.services)


@pytest.mark.parametrize(
    ("service", "quoted"),
    [
        ("privileged: true", "privileged: true"),
        ("cap_add: [SYS_TIME, NET_ADMIN, SYS_MODULE]", "cap_add: SYS_TIME, SYS_MODULE"),
        ("cap_add: [ALL]", "cap_add: ALL"),
        ("cgroup: host", "cgroup: host"),
        ("userns_mode: host", "userns_mode: host"),
        ("security_opt: ['seccomp=unconfined']", "security_opt: seccomp=unconfined"),
        ("build: {context: ., network: host}", "build.network: host"),
        ("build: {context: ., ssh: [default]}", "build.ssh: default"),
    ],
)
def test_a_privilege_stays_with_a_note(service, quoted):
    (note,) = read(service).isolate().notes
    assert note.startswith(f"a has `{quoted}`")


@pytest.mark.parametrize(
    ("service", "rest"),
    [
        ("labels: [route=WATCHED]", ""),
        ("label_file: labels.txt", ""),
        ("annotations: [route=WATCHED]", ""),
        ("deploy: {labels: [route=WATCHED]}", ""),
        ("build: {context: ., labels: [route=WATCHED]}", ""),
        ("environment: [VIRTUAL_HOST=WATCHED]", ""),
        ("env_file: proxy.env", ""),
        ("volumes: [{type: volume, target: /v, volume: {labels: [backup=WATCHED]}}]", ""),
        ("volumes: ['data:/v']", "volumes: {data: {labels: [backup=WATCHED]}}"),
        ("", "networks: {default: {labels: [route=WATCHED]}}"),
    ],
)
def test_what_other_programs_watch_is_dropped_unless_it_is_shared(service, rest):
    Path("labels.txt").write_text("route=WATCHED")
    Path("proxy.env").write_text("LETSENCRYPT_HOST=WATCHED")
    project = read(service, rest)
    for trace in ("WATCHED", "labels.txt", "proxy.env"):
        assert trace not in json.dumps(project.adapt_to_run("r", {}))
    (note,) = (one for one in project.isolate().notes if "drops" in one)
    for share in (note.rpartition("--share=")[2], "labels"):
        shared = read(service, rest, share=share)
        assert "WATCHED" in json.dumps(shared.adapt_to_run("r", {}))
        assert f"--share={share}, so labels stay" in shared.isolate().notes[-1]


def test_a_volume_that_is_called_labels_shares_no_labels():
    isolation = read("labels: [a=b], volumes: ['labels:/v']", "volumes: {labels: }", share="labels").isolate()
    assert isolation.hidden == ["a"]


def test_what_an_image_passes_on_is_emptied():
    config = {"Labels": {"autoheal": "1", "org.opencontainers.image.title": "a"}, "Env": ["VIRTUAL_HOST=x"]}
    isolation = read("").isolate()
    assert "(VIRTUAL_HOST, autoheal)" in isolation.mask_image("a", {"Config": config})
    service = isolation.model["services"]["a"]
    assert (service["labels"], service["environment"]) == ({"autoheal": ""}, {"VIRTUAL_HOST": ""})
    assert read("", share="a.labels").isolate().mask_image("a", {"Config": config}) is None


# --- Networks


def test_only_hosts_outside_the_project_are_named():
    Path("real.env").write_text("DATABASE_URL=postgres://u:hunter2@db.example/x\nVIRTUAL_HOST=own.example")
    inside = ("B", "box", "alias.example.com", "link", "10.9.0.7", "self", "near")
    outside = ("10.9.0.1", "far", "stranger")
    hosts = ",".join(f"{one}:1" for one in (*inside, *outside))
    project = read(
        f"env_file: real.env, environment: {{HOSTS: '{hosts}'}}, links: ['b:link'], "
        "extra_hosts: ['self:127.0.0.1', 'near:10.9.0.7', 'far:192.0.2.1']",
        "  b: {image: b, container_name: box, networks: {default: {aliases: [alias.example.com]}}}\n"
        "networks: {default: {ipam: {config: [{subnet: 10.9.0.0/24}]}}}",
    )
    assert [one.split()[5] for one in project.list_warnings()] == ["db.example", *outside]


@pytest.mark.parametrize(
    ("service", "rest", "share"),
    [
        ("network_mode: host", "", "a.network_mode"),
        ("network_mode: bridge", "", None),
        ("extra_hosts: ['db:host-gateway']", "", "a.extra_hosts"),
        ("", "networks: {default: {external: true, name: live}}", "live"),
        ("", "networks: {default: {driver: macvlan}}", "default"),
    ],
)
def test_a_way_out_conflicts_with_denied_egress(service, rest, share):
    with pytest.raises(SetupError, match="egress cannot be denied, because") as error:
        read(service, rest, share=share).isolate()
    read(service, rest, share=share or str(error.value).rpartition("--share=")[2], egress="allow").isolate()


def test_egress_is_refused_where_it_would_be_ignored():
    world = Docker()
    world.options.update(containers="a", egress="deny")
    with pytest.raises(SetupError, match=r"^--egress=deny: "):
        world.list_configured_hosts()


def test_a_fixed_address_on_an_external_network_is_explained():
    file = ("networks: {lan: {ipv4_address: 10.9.0.7}}", "networks: {lan: {external: true}}")
    with pytest.raises(SetupError, match="a has an `ipv4_address` on your network lan"):
        read(*file).isolate()
    assert read(*file, share="lan", egress="allow").isolate().model["networks"]["lan"]["external"]


def test_a_setting_that_only_makes_a_secret_changes_the_project():
    read("secrets: [t]", "secrets: {t: {environment: TOKEN}}")
    for name, has_effect in (("TOKEN", True), ("OTHER", False)):
        assert (read_project("x.yaml", {name: "1"}) != read_project("x.yaml", {name: "2"})) == has_effect


# --- Expansion

ALIASES = Path(__file__).with_name("projects") / "aliases.yaml"


@pytest.mark.parametrize(
    "text",
    [
        ALIASES.read_text(),
        pytest.param(f"include: [{ALIASES}]", marks=pytest.mark.nightly),
        pytest.param(
            f"services: {{a: {{extends: {{file: {ALIASES}, service: api}}}}}}", marks=pytest.mark.nightly
        ),
        f"x-a: &a {'x' * 100_000}\nservices: {{a: {{image: a, command: [{'*a,' * 100}]}}}}",
    ],
    ids=["aliases", "include", "extends", "long text"],
)
def test_a_file_that_expands_too_far_is_refused(capsys, text):
    Path("compose.yaml").write_text(text)
    assert main(["init"]) == 64
    error = capsys.readouterr().err
    assert "expands to more than" in error and "YAML aliases" in error


def test_variables_that_expand_too_far_are_refused():
    Path(".env").write_text("V0=x\n" + "".join(f"V{n + 1}={f'$V{n}' * 9}\n" for n in range(12)))
    with pytest.raises(SetupError, match=r"\.env expands to more than"):
        read("")


def test_the_remedy_for_denied_egress_keeps_what_is_already_shared():
    project = read("extra_hosts: ['h:host-gateway'], volumes: ['./d:/d']", share="./d", egress="deny")
    with pytest.raises(SetupError, match=r"--egress=allow --share=\./d,a\.extra_hosts$"):
        project.isolate()


@pytest.mark.parametrize(("version", "count"), [("2.26.1-4", 1), ("2.30.0", 0), ("v5.5.1", 0)])
def test_a_hook_that_an_old_compose_skips_gets_a_warning(tmp_path, monkeypatch, version, count):
    project = read("post_start: [{command: 'true'}]")
    (tmp_path / "docker-compose").write_text(f"#!/bin/sh\necho {version}\n")
    (tmp_path / "docker-compose").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert sum("`post_start` does not run" in warning for warning in project.list_warnings()) == count
