"""What `--hosts` means: names, an inventory, or settings as ssh has them."""

from __future__ import annotations

import argparse
import getpass
from pathlib import Path

import pytest

from splitbrain.harness.cli import hosts as hosts_command
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.ssh import hosts, openssh
from splitbrain.harness.worlds.ssh.hosts import Host

VAGRANT = """
Host n1
  HostName 192.168.56.11
  User vagrant
  Port 22
  UserKnownHostsFile /dev/null
  StrictHostKeyChecking no
  IdentityFile /home/me/.vagrant/n1
  IdentityFile /home/me/.vagrant/old

Host n2
  HostName 192.168.56.12
  User vagrant
"""


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A home of the tests' own, with settings for ssh in two files."""
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".ssh" / "more").mkdir(parents=True)
    (tmp_path / ".ssh" / "config").write_text(
        "Include more/*\nHost web*\n  User admin\n  ProxyJump gate:2022\n"
    )
    (tmp_path / ".ssh" / "more" / "one").write_text("Host web2\n  HostName second.example\n")
    return tmp_path


def test_names_are_hosts_as_ssh_knows_them() -> None:
    first, second, third = hosts.load_hosts("web1,root@web2:23, other")
    assert (first.hostname, first.port, first.user) == ("web1", 22, "admin")
    assert (second.hostname, second.port, second.user) == ("second.example", 23, "root")
    assert first.jump is not None
    assert (first.jump.hostname, first.jump.port) == ("gate", 2022)
    assert (third.jump, third.strict) == (None, True)


def test_a_file_with_host_lines_is_read_as_ssh_reads_it(tmp_path: Path) -> None:
    (tmp_path / "file").write_text(VAGRANT)
    first, second = hosts.load_hosts(str(tmp_path / "file"))
    assert first == Host(
        "n1",
        "192.168.56.11",
        22,
        "vagrant",
        ("/home/me/.vagrant/n1", "/home/me/.vagrant/old"),
        ("/dev/null",),
        strict=False,
    )
    assert (second.hostname, second.strict) == ("192.168.56.12", True)


def test_a_host_on_the_way_to_others_is_no_node(tmp_path: Path) -> None:
    jump = "Host gate\n  HostName gate.example\n  User me\n\n"
    (tmp_path / "file").write_text(jump + VAGRANT + "  ProxyJump gate\n")
    first, second = hosts.load_hosts(str(tmp_path / "file"))
    assert (first.jump, second.jump) == (None, Host("gate", "gate.example", user="me"))


def test_an_inventory_may_be_ansibles(tmp_path: Path) -> None:
    lines = "n1 ansible_host=192.0.2.1 ansible_user=root ; the first\n\nn2 address=192.0.2.9 port=23\n"
    (tmp_path / "file").write_text(f"# ours\n[servers]\n{lines}")
    first, second = hosts.load_hosts(str(tmp_path / "file"))
    assert (first.name, first.hostname, first.user) == ("n1", "192.0.2.1", "root")
    assert (second.hostname, second.address, second.port) == ("n2", "192.0.2.9", 23)


def test_a_file_that_is_not_there_is_told() -> None:
    with pytest.raises(SetupError, match=r"--hosts=\./inventory: there is no such file"):
        hosts.load_hosts("./inventory")


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("n1\nn2 colour=red", r"file:2: 'colour=red' is none of address=, python=,"),
        ("n1 port=ssh", r"file:1: port=ssh is no number"),
        ("n1\nn1", "n1 is there twice"),
        ("# nobody", "there are no hosts in it"),
        ("a@b@c", r"file:1: 'a@b@c' is no host"),
    ],
)
def test_a_mistake_is_told_with_its_line(text: str, said: str, tmp_path: Path) -> None:
    (tmp_path / "file").write_text(text)
    with pytest.raises(SetupError, match=said):
        hosts.load_hosts(str(tmp_path / "file"))


@pytest.mark.parametrize(
    ("word", "hostname", "port"),
    [
        ("2001:db8::1", "2001:db8::1", 22),
        ("root@[2001:db8::1]:2222", "2001:db8::1", 2222),
        ("192.0.2.1:2222", "192.0.2.1", 2222),
    ],
)
def test_a_host_may_be_an_address(word: str, hostname: str, port: int) -> None:
    (host,) = hosts.load_hosts(word)
    assert (host.hostname, host.port) == (hostname, port)


def write(directory: Path, files: str | dict[str, str]) -> str:
    """Write the files, and return the path of the first."""
    files = {"file": files} if isinstance(files, str) else files
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    return str(directory / next(iter(files)))


def listed(value: str) -> str:
    return "; ".join(
        host.describe().replace(f" {getpass.getuser()}@", " me@") for host in hosts.load_hosts(value)
    )


DB = "[db]\ndb1 ansible_host=192.0.2.1"
GATE = "Host gate\n HostName 192.0.2.9\n"
GROUPS = "[db]\ndb1\ndb2\n[web]\nweb1\n[servers:children]\ndb\n"
BEHIND = "[db]\ndb1\n[edge]\ngate ansible_host=192.0.2.9\n"
YAML = "all:\n  hosts:\n    db1:\n"


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (f"{DB}\n[all:vars]\nansible_user=deploy", "db1 deploy@192.0.2.1:22"),
        ("db1 ansible_host=\"192.0.2.1\" ansible_user='deploy'", "db1 deploy@192.0.2.1:22"),
        (f"{DB}\n[leader]\ndb1", "db1 me@192.0.2.1:22"),
        (f"{DB} role=primary ansible_become=true", "db1 me@192.0.2.1:22"),
        ("db1 ansible_ssh_host=h ansible_ssh_port=1 ansible_ssh_user=u", "db1 u@h:1"),
        (f"{DB} ansible_user=new\n[all:vars]\nansible_ssh_user=old", "db1 old@192.0.2.1:22"),
        (f"{DB} port=5432 ansible_port=2", "db1 me@192.0.2.1:2"),
        ("[db]\ndb[08:10:2]-[a:a]:23", "db08-a me@db08-a:23; db10-a me@db10-a:23"),
        ("[db]\n[2001:db8::1]:23", "2001:db8::1 me@[2001:db8::1]:23"),
        (f"localhost ansible_connection=local\n{DB}", "db1 me@192.0.2.1:22"),
        ("[db]\nhost ansible_port=2\n[db:vars]\nhost = x", "host me@host:2"),
        (f"{YAML}      ansible_port: 1\n      secret: !vault x", "db1 me@db1:1"),
        ('{\n\t"all": {"hosts": {"db1": null}}}', "db1 me@db1:22"),
        ({"i": DB, "group_vars/db/a.yml": "ansible_user: u", "host_vars/db1": ""}, "db1 u@192.0.2.1:22"),
        # Bastions of an inventory.
        (f"{BEHIND}[all:vars]\nansible_ssh_common_args='-o ProxyJump=u@192.0.2.9'", "db1 me@db1:22"),
        (f"{BEHIND}[all:vars]\nansible_ssh_extra_args=-J gate", "db1 me@db1:22"),
        (
            f"{BEHIND}[all:vars]\nansible_ssh_common_args='-o ProxyCommand=\"ssh -W %h:%p -q u@192.0.2.9\"'",
            "db1 me@db1:22",
        ),
        ("db1 jump=gate\ngate", "db1 me@db1:22"),
        (
            "[bastion]\n192.0.2.9\n[behind_bastion]\ndb1\nprod-jumphost2\njumper",
            "db1 me@db1:22; jumper me@jumper:22",
        ),
        ("Host bastion\nHost db-via-bastion\n ProxyJump gate", "db-via-bastion me@db-via-bastion:22"),
        # SSH configurations.
        ("Host db1 first\n HostName a\nHost db2 second\n HostName b", "db1 me@a:22; db2 me@b:22"),
        ("Host db1 db2\n HostName %h.example", "db1 me@db1.example:22; db2 me@db2.example:22"),
        ("Host db1 # the first\n HostName a # lab\n Port 1 # lab", "db1 me@a:1"),
        ('host="db1"\nPORT = 1\nMatch host db1\n User u', "db1 u@db1:1"),
        ("Host db1 db2 !db2\n Port 1", "db1 me@db1:1"),
        (
            {
                "f": "Host x*\n Include other\nHost db1\n HostName a",
                ".ssh/other": "Host db1 db2\n HostName b",
            },
            "db1 me@a:22",
        ),
        ({"f": "Include other", ".ssh/other": "Host db1\n HostName b"}, "db1 me@b:22"),
        (f"Host db1\n ProxyJump gate,inner\n{GATE}Host inner", "db1 me@db1:22"),
        (f"Host db1\n ProxyJump 192.0.2.9\n{GATE}", "db1 me@db1:22"),
        ("Host db1\n ProxyJump gate\nHost door gate\n HostName 192.0.2.9", "db1 me@db1:22"),
        *(
            (f"Host db1\n ProxyCommand {command}\n{GATE}", "db1 me@db1:22")
            for command in (
                "ssh -W %h:%p gate",
                "/usr/bin/ssh -q -l db1 u@gate nc %h %p 2>/dev/null",
                "ssh 192.0.2.9 -W [%h]:%p",
                "sh -c 'exec ssh -i key gate -W %h:%p'",
                "nc -X 5 -x gate:1080 %h %p",
                "socat - PROXY:192.0.2.9:%h:%p,proxyport=3128",
            )
        ),
        (f"Host db1\n{GATE}Host *\n ProxyCommand ssh -W %h:%p gate", "db1 me@db1:22"),
        (
            "Host a\n HostName ::1\n Port 1\n ProxyJump b\nHost b\n HostName ::1\n Port 2",
            "a me@[::1]:1",
        ),
    ],
)
def test_a_file_yields_the_hosts_that_its_own_tool_sees(files, expected, tmp_path) -> None:
    assert listed(write(tmp_path, files)) == expected


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("text", ["[db]\ndb1:1", f"{YAML}      ansible_port: 1", "Host db1\n Port 1"])
def test_encodings_and_line_endings_change_nothing(text, encoding, tmp_path) -> None:
    (tmp_path / "file").write_text(f"# Büro\n{text}\n", encoding, newline="\r\n")
    assert listed(str(tmp_path / "file")) == "db1 me@db1:1"


@pytest.mark.parametrize(
    ("files", "error"),
    [
        (f'{YAML}      ansible_host: "{{{{ ip }}}}"', "host 'db1': ansible_host is a template"),
        (f"{YAML}      ansible_user: !vault x", "ansible_user is encrypted"),
        (f"{YAML}      ansible_port: [1]", "ansible_port is a value of type list"),
        ({"i": DB, "group_vars/all": "$ANSIBLE_VAULT;1.1"}, "all: it is encrypted.*ansible-inventory"),
        ("plugin: amazon.aws.aws_ec2", "dynamic inventory.*ansible-inventory"),
        ({"ec2.py": "#!/bin/sh\nhost x"}, "dynamic inventory.*ansible-inventory"),
        (f"{DB} port=5432", "file:2: port= is ambiguous.*ansible_port="),
        (f"{DB}\n[db:vars]\nansible_user=u # ours", "file:4: Ansible reads the comment as part"),
        (f"{DB}\n[dbs:vars]\nansible_user=u", "file:3: the group 'dbs' is not defined"),
        ("[db]\n127.0.0.1:1\n127.0.0.1:2", "file:3: '127.0.0.1' is there twice"),
        ("[a:children]\nb\n[b:children]\na", "contains itself"),
        ("all: &a\n  children:\n    x: *a", "contains itself"),
        ("all:\n  hosts:\n    - db1", "hosts: expected lines of the form `name:`"),
        ("all:\n  hosts:\n   a:\n  b: [", "file:4: invalid YAML"),
        pytest.param("all: " + "[" * 600, "nested too deeply", id="deep"),
        ("db[1:999999999]", "more hosts than the limit"),
        pytest.param("Host a\nProxyCommand " + "ssh " * 5000, "file:2: the line is longer", id="long"),
        ("db[3:1]", "is not a range"),
        ("[db]\n-oProxyCommand", "is not a host name"),
        ("[db]\ndb\x1b[2J", r"'db\\x1b\[2J' is no host"),
        ("Host db1\n Prot 22", "file: line 2: Bad configuration option: prot"),
        ("Host db*\n Port 1", "no hosts in it.*file:db1,db2"),
        ("Host a\n ProxyJump b\nHost b\n ProxyJump a", "form a loop"),
        ({".ssh/loop": "Include loop\nHost a"}, "includes are nested"),
    ],
)
def test_what_cannot_be_resolved_is_refused_in_one_line(files, error, tmp_path) -> None:
    with pytest.raises(SetupError, match=error) as raised:
        hosts.load_hosts(write(tmp_path, files))
    assert str(raised.value).isprintable()


def test_reading_runs_no_command_and_writes_no_file(tmp_path) -> None:
    mark = tmp_path / "mark"
    config = write(tmp_path, {"config": f'Host db1\nMatch host * !EXEC="touch {mark}"\n Port 1'})
    for value in (config, write(tmp_path, f"db1 ansible_ssh_args='-F {config}'")):
        with pytest.raises(SetupError, match="config:2: Match exec would run a command"):
            hosts.load_hosts(value)
    hosts.load_hosts(write(tmp_path, f"db1 ansible_ssh_args='-v -E {mark} -o \"ProxyCommand touch {mark}\"'"))
    assert not mark.exists()


def test_every_host_that_is_left_out_has_a_note(tmp_path) -> None:
    files = {"i": f"{BEHIND}localhost ansible_connection=local\n[db:vars]\nansible_ssh_args=-J gate\nrole=x"}
    notes = hosts.load_hosts_with_notes(
        write(tmp_path, files | {"ansible.cfg": "[defaults]\nremote_user = u"})
    ).notes
    assert notes == (
        f"{tmp_path}/i: ignored variables: 'role'",
        f"{tmp_path}/ansible.cfg is not read: repeat its remote_user in the inventory",
        "'localhost' is not a node: its ansible_connection is 'local'",
        "gate is not a node: it is a bastion",
    )


def test_a_selection_takes_groups_names_and_exclusions(tmp_path) -> None:
    file = write(tmp_path, GROUPS)
    for selection, names in {"servers": "db1 db2", "web*,db2": "db2 web1", "!db": "web1"}.items():
        assert [host.name for host in hosts.load_hosts(f"{file}:{selection}")] == names.split()
    with pytest.raises(SetupError, match="no host in or named 'bd'"):
        hosts.load_hosts(f"{file}:bd")
    assert listed(write(tmp_path, "Host db*\n Port 1") + ":db7") == "db7 me@db7:1"


def test_a_bastion_stays_out_when_a_selection_omits_the_hosts_behind_it(tmp_path) -> None:
    assert listed(write(tmp_path, f"Host db1\n ProxyJump gate\n{GATE}Host db2") + ":!db1") == "db2 me@db2:22"


def test_proxy_commands_that_branch_without_end_are_cut_off(tmp_path) -> None:
    assert listed(write(tmp_path, "Host a\nHost *\nProxyCommand ssh %h.x ssh %h.y")) == "a me@a:22"


def test_a_directory_is_one_inventory(tmp_path) -> None:
    write(tmp_path, {"d/1": DB, "d/2.yml": "db:\n  hosts: db2", "d/group_vars/db": "ansible_port: 1"})
    assert listed(str(tmp_path / "d")) == "db1 me@192.0.2.1:1; db2 me@db2:1"


def test_a_proxy_command_gets_the_user_and_port_of_the_command_line(home) -> None:
    (home / ".ssh" / "config").write_text("Host web1\n HostName a\n ProxyCommand via %r %h %p %n 100%%")
    assert hosts.load_hosts("admin@web1:2222")[0].command == "via admin a 2222 web1 100%"


def test_the_command_prints_hosts_and_notes_apart(tmp_path, capsys) -> None:
    parser = argparse.ArgumentParser()
    hosts_command.add_hosts_command(parser.add_subparsers())
    options = parser.parse_args(["hosts", write(tmp_path, f"Host db1\n User u\n ProxyJump gate\n{GATE}")])
    assert options.run(options) == 0
    assert capsys.readouterr() == (
        "db1 u@db1:22\n",
        "splitbrain hosts: gate is not a node: it is a bastion\n",
    )
    options.hosts = "hosts.ini"
    assert options.run(options) == 65
    assert "there is no such file" in capsys.readouterr().err


def test_a_semicolon_inside_a_value_is_no_comment(tmp_path: Path) -> None:
    (tmp_path / "i").write_text("[db]\na x=1;2 y='3 ;4' ansible_host=192.0.2.1 ;it's ansible_port=1\n")
    assert listed(str(tmp_path / "i")) == "a me@192.0.2.1:22"


def test_backup_directories_are_not_read(tmp_path: Path) -> None:
    files = {"hosts": "[db]\na", "old.bak/hosts": "[db]\nb", "group_vars/db/old.bak/x.yml": "ansible_port: 3"}
    for name, text in files.items():
        (tmp_path / "d" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "d" / name).write_text(text)
    assert listed(str(tmp_path / "d")) == "a me@a:22"


@pytest.mark.parametrize("line", ["host all all 0.0.0.0/0 md5", "include mime.types;", "Host example.org"])
def test_text_in_a_yaml_variable_does_not_decide_the_format(tmp_path: Path, line: str) -> None:
    (tmp_path / "i").write_text(f"all:\n  vars:\n    text: |\n      {line}\n  hosts:\n    a:\n")
    assert listed(str(tmp_path / "i")) == "a me@a:22"


@pytest.mark.parametrize("command", ["tsh proxy ssh %r@%h:%p", "gcloud compute ssh %h"])
def test_a_host_is_not_its_own_bastion(tmp_path: Path, command: str) -> None:
    (tmp_path / "c").write_text(f"Host a b\n  ProxyCommand {command}\n")
    assert listed(str(tmp_path / "c")) == "a me@a:22; b me@b:22"


SITES = (
    "Host inner\n HostName 10.0.0.1\n ProxyJump east\nHost a\n ProxyJump inner\nHost b\n HostName 10.0.0.1\n"
)


@pytest.mark.parametrize(
    ("text", "selection", "names", "note"),
    [
        (f"{SITES} ProxyJump west", "", "a b", "b is a node: it has a bastion's address"),
        (f"{SITES} ProxyJump east", "", "a", "b is not a node: it is a bastion"),
        (f"{SITES} ProxyJump inner", "", "a", "b is not a node: it is a bastion"),
        ("Host access a\n ProxyCommand cloudflared access ssh --hostname %h", "", "access a", ""),
        ("Host a\nMatch originalhost b\n Port 1", "", "a", "'b' is not a node: add a Host line"),
        ("Host a\nHost github.com\n User git", "", "a", "github.com is not a node: its user is git"),
        ("Host a\nHost b\n User git", ":b", "b", ""),
        ("IgnoreUnknown usekeychain\nHost a\n UseKeychain yes", "", "a", ""),
        ("all:\t\n  hosts:\n    a:\t\n      ansible_port: 2\t# c\n", "", "a", ""),
        ("my group:\n  hosts:\n    a:\n", "", "a", ""),
        (GROUPS, ":all:!db", "web1", ""),
        (f"{GROUPS}[prod]\ndb2\nweb1", ":&prod,db", "db2", ""),
        ("[db]\n2001:db8::1\na", ":2001:db8::1", "2001:db8::1", ""),
    ],
)
def test_the_nodes_are_the_machines_that_the_file_means(text, selection, names, note, tmp_path) -> None:
    found = hosts.load_hosts_with_notes(write(tmp_path, text) + selection)
    assert [host.name for host in found.hosts] == names.split()
    assert note in "\n".join(found.notes)


def test_an_unknown_option_is_refused_with_a_remedy(tmp_path) -> None:
    with pytest.raises(SetupError, match="IgnoreUnknown usetoken"):
        hosts.load_hosts(write(tmp_path, "Host a\n UseToken yes"))


def test_only_a_run_lets_ssh_canonicalize_names(tmp_path, monkeypatch) -> None:
    used = []

    def dump(*arguments):
        settings = real(*arguments)
        used.append((settings["canonicalizehostname"], settings["canonicalizePermittedcnames"]))
        return settings

    real = openssh._query_ssh_settings
    openssh._query_default_settings()
    monkeypatch.setattr(openssh, "_query_ssh_settings", dump)
    # ssh looks up no address, so this test sends no query.
    file = write(tmp_path, "CanonicalizeHostname yes\nCanonicalizePermittedCNAMEs a:b\nHost 127.0.0.1")
    assert "not canonicalized" in hosts.load_hosts_with_notes(file, may_query_dns=False).notes[0]
    assert hosts.load_hosts_with_notes(file).notes == ()
    assert used == [(["false"], ["none"]), (["true"], ["a:b"])]
