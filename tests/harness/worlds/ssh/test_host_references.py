"""Generated inventories and SSH configurations give the same hosts as `ansible-inventory` and `ssh -G`."""

from __future__ import annotations

import getpass
import json
import os
import shutil
import subprocess
from pathlib import Path
from random import Random

import pytest
import yaml

from splitbrain.harness.worlds.ssh import hosts

SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(1, 12))]
CASES = 16
"""Independent group hierarchies in one inventory: ansible-inventory takes a second to start."""


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)


def draw_variables(random: Random) -> dict:
    values = {
        "ansible_host": f"192.0.2.{random.randrange(255)}",
        "ansible_port": random.randrange(1, 9999),
        "ansible_user": f"user{random.randrange(99)}",
        "role": random.choice(["a b", "x=y", "#1", "{{ other }}"]),
    }
    drawn = {name: value for name, value in values.items() if random.random() < 0.4}
    return {
        name.replace("_", "_ssh_") if random.random() < 0.05 else name: one for name, one in drawn.items()
    }


def draw_groups(random: Random) -> dict:
    """Return groups in the form of a YAML inventory. Hosts and children have several parents."""
    groups = {"all": {"vars": {"ansible_user": "everyone"}, "hosts": {"alone": {}}, "children": {}}}
    for case in range(CASES):
        names = random.sample([f"g{case}_{letter}" for letter in "abcde"], 4)
        suffixes = ["x", "y:2200", "z.example", "r[1:2]", "p[08:10:2]", "[a:b].l"]
        patterns = [f"h{case}{suffix}" for suffix in random.sample(suffixes, 3)]
        for at, name in enumerate(names):
            priority = {"ansible_group_priority": random.randrange(3)} if random.random() < 0.3 else {}
            groups[name] = {
                "hosts": {one: draw_variables(random) for one in patterns if random.random() < 0.4},
                "vars": draw_variables(random) | priority,
                "children": {one: None for one in names[at + 1 :] if random.random() < 0.4},
            }
    return dict(random.sample(list(groups.items()), len(groups)))


def to_ini(groups: dict, random: Random) -> str:
    def assign(name: str, value: object, equals: str = "=") -> str:
        mark = random.choice(["'", '"', *([""] if str(value).replace(".", "").isalnum() else [])])
        return f"{name}{equals}{mark}{value}{mark}"

    sections = []
    for name, group in groups.items():
        lines = [
            " ".join([host, *(assign(*item) for item in own.items()), random.choice(["", "# a=b"])])
            for host, own in group["hosts"].items()
        ]
        sections.append([f"[{name}]", *lines, "; comment"])
        sections.append([f"[{name}:children] # comment", *group["children"]])
        equals = random.choice(["=", " = "])
        sections.append([f"[{name}:vars]", *(assign(*item, equals) for item in group["vars"].items())])
    random.shuffle(sections)
    return "\n".join(random.choice(["", "  "]) + line for section in sections for line in section)


def write_variable_files(groups: dict, random: Random) -> None:
    names = {"group_vars": list(groups), "host_vars": [f"h{n}{one}" for n in range(CASES) for one in "xy"]}
    for directory in names:
        for name in names[directory]:
            forms = random.choice([[], [], [""], [".yml", ".yaml"], [".json"], ["/a.yml", "/b", "/c.txt"]])
            for form in forms:
                path = Path(directory, name + form)
                path.parent.mkdir(parents=True, exist_ok=True)
                drawn = draw_variables(random)
                # An old name in `all` would hide every other variable of the inventory.
                path.write_text(
                    json.dumps({k: v for k, v in drawn.items() if name != "all" or "ssh" not in k})
                )


@pytest.mark.skipif(shutil.which("ansible-inventory") is None, reason="needs ansible-core")
@pytest.mark.parametrize("form", ["ini", "yml"])
@pytest.mark.parametrize("seed", SEEDS)
def test_inventories_agree_with_ansible(seed, form) -> None:
    random = Random(f"{seed} {form}")
    groups, file = draw_groups(random), Path(f"inventory.{form}")
    file.write_text(to_ini(groups, random) if form == "ini" else yaml.safe_dump(groups, sort_keys=False))
    write_variable_files(groups, random)
    done = subprocess.run(
        ["ansible-inventory", "-i", file, "--list"],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        check=True,
        env=os.environ | {"LC_ALL": "C.UTF-8", "ANSIBLE_INVENTORY_UNPARSED_FAILED": "1"},
    )
    expected = {
        name: tuple(
            str(variables.get(f"ansible_ssh_{key}", variables.get(f"ansible_{key}", default)))
            for key, default in (("user", getpass.getuser()), ("host", name), ("port", 22))
        )
        for name, variables in json.loads(done.stdout)["_meta"]["hostvars"].items()
    }
    assert len(expected) > CASES
    assert {
        one.name: (one.user, one.hostname, str(one.port)) for one in hosts.load_hosts(str(file))
    } == expected


def draw_ssh_config(random: Random, home: Path) -> tuple[str, list[str]]:
    """Return a configuration, and the names of its nodes."""

    def line(keyword: str, *values: object) -> str:
        keyword = random.choice([keyword, keyword.lower(), keyword.upper()])
        words = " ".join(random.choice(["{}", '"{}"']).format(value) for value in values)
        return (
            f"  {keyword}{random.choice([' ', '=', ' = ', chr(9)])}{words}{random.choice(['', ' # a b'])}\n"
        )

    def settings() -> str:
        drawn = [line("User", f"user{random.randrange(99)}"), line("Port", random.randrange(1, 9999))]
        return "".join(one for one in drawn if random.random() < 0.5)

    blocks, nodes = [], []
    for case in range(CASES):
        name, other, gate = f"db{case}x", f"db{case}y", f"gate{case}"
        address = line("HostName", f"192.0.2.{case}")
        included = home / ".ssh" / f"part{case}"
        kind = random.choice(["alias", "two", "jump", "command", "include", "inactive"])
        nodes += [name, other] if kind == "two" else [name]
        if random.random() < 0.5:
            blocks.append(line("Host", f"db{case}?", *([f"!{other}"] if kind == "two" else [])) + settings())
        if kind in ("alias", "two"):
            blocks.append(line("Host", name, other) + (address if kind == "alias" else "") + settings())
        elif kind in ("jump", "command"):
            route = f"ProxyJump u@{gate}\n" if kind == "jump" else f"ProxyCommand ssh -W %h:%p {gate}\n"
            blocks += random.sample(
                [line("Host", name) + route + settings(), line("Host", gate) + address], 2
            )
        elif kind == "include":
            included.write_text(line("Host", name) + address + settings())
            blocks.append(line("Host", "*") + line("Include", included.name))
        else:
            included.write_text(line("Host", name, other) + line("HostName", "wrong"))
            blocks += [line("Host", "none*") + line("Include", included), line("Host", name) + address]
    return "".join([*blocks, line("Host", "*") + settings()]), nodes


@pytest.mark.skipif(shutil.which("ssh") is None, reason="needs OpenSSH's client")
@pytest.mark.parametrize("seed", SEEDS)
def test_configurations_agree_with_ssh(seed, tmp_path, monkeypatch) -> None:
    (tmp_path / ".ssh").mkdir()
    text, nodes = draw_ssh_config(Random(seed), tmp_path)
    Path("config").write_text(text)
    for part in (tmp_path / ".ssh").iterdir():
        part.chmod(0o600)
    expected = []
    for name in nodes:
        lines = subprocess.check_output(["ssh", "-GTF", "config", name], text=True).splitlines()
        settings = dict(line.split(" ", 1) for line in lines)
        expected.append("{} {user}@{hostname}:{port}".format(name, **settings))
    assert [host.describe() for host in hosts.load_hosts("config")] == expected
    monkeypatch.setenv("PATH", str(tmp_path))
    assert [host.describe() for host in hosts.load_hosts("config")] == expected, "on a machine without ssh"
