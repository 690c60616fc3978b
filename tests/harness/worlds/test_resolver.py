"""Names resolve in a netns cluster as on a network with its own DNS server, whatever the machine uses."""

import asyncio
import socket
import sys

import dns.message
import dns.rcode
import pytest

from splitbrain.harness.worlds.capabilities import NEW_ADDRESS, REQUEST_FAULTS
from splitbrain.harness.worlds.netns.addresses import AddressBook
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.netns.resolver import NameServer
from tests.support.commands import require_programs, run

GLIBC = """
import socket, sys
try:
    print(socket.getaddrinfo(sys.argv[1], 80)[0][4][0])
except socket.gaierror as error:
    print("unknown" if error.errno == socket.EAI_NONAME else "temporary")
"""
NODE = """require("dns").resolve4(process.argv[1], (error, found) =>
    console.log(error ? (error.code === "ENOTFOUND" ? "unknown" : "temporary") : found[0]))"""
GO = """package main
import ("fmt"; "net"; "os")
func main() {
    found, err := net.LookupHost(os.Args[1])
    if err == nil { fmt.Println(found[0]) } else if err.(*net.DNSError).IsNotFound { fmt.Println("unknown")
    } else { fmt.Println("temporary") }
}
"""


def ask(book, name, kind="A", server=None, sender="a", now=0.0):
    query = dns.message.make_query(name, kind, use_edns=True)
    wire = (server or NameServer(book.hosts_file)).answer(query.to_wire(), sender, now)
    response = dns.message.from_wire(wire)
    assert query.is_response(response) and len(wire) <= 512
    return dns.rcode.to_text(response.rcode()), sorted(str(one) for rows in response.answer for one in rows)


def test_the_server_answers_for_the_replicas_that_are_present(tmp_path):
    book = AddressBook(["db-1", "db-2", "Api"], tmp_path / "hosts")
    book.create_file({"db": ["db-1", "db-2"]})
    assert ask(book, "DB") == ("NOERROR", ["198.18.0.1", "198.18.0.2"])
    assert ask(book, "api", "AAAA") == ("NOERROR", [])
    assert ask(book, "app.localhost") == ("NOERROR", ["127.0.0.1"])
    assert ask(book, "db.example") == ask(book, ".") == ("NXDOMAIN", [])
    book.move("db-1")
    assert ask(book, "db") == ("NOERROR", ["198.18.0.2"]) and ask(book, "db-1") == ("NXDOMAIN", [])


def test_many_replicas_fit_into_one_response(tmp_path):
    book = AddressBook(nodes := [f"n{number}" for number in range(200)], tmp_path / "hosts")
    book.create_file({"db": nodes})
    assert len(ask(book, "db")[1]) == 30


def test_each_host_gets_both_errors_in_each_absence(tmp_path):
    book, server = AddressBook(["db"], tmp_path / "hosts"), NameServer(tmp_path / "hosts")
    book.create_file({})
    for began, sender in ((10, "a"), (15, "a"), (16, "b")):
        if sender == "a":
            book.move("db")
        codes = [ask(book, "db", "A", server, sender, began + at)[0] for at in (0, 0.5, 1.5, 2.5)]
        assert codes == ["NXDOMAIN", "NXDOMAIN", "SERVFAIL", "NXDOMAIN"]


def build_lookup(resolver, directory):
    if resolver == "glibc":
        return [sys.executable, "-c", GLIBC]
    require_programs(resolver)
    if resolver == "node":
        return ["node", "-e", NODE]
    (directory / "lookup.go").write_text(GO)
    built = run(["env", "CGO_ENABLED=0", "go", "build", "lookup.go"], directory)
    assert built.returncode == 0, built.stderr
    return [str(directory / "lookup")]


@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize(
    ("resolver", "needed"),
    [
        ("glibc", []),
        ("node", []),
        pytest.param("go", [], marks=pytest.mark.nightly),
        pytest.param("glibc", [REQUEST_FAULTS], marks=pytest.mark.nightly),
    ],
    ids=str,
)
def test_a_vanished_name_is_unknown_and_then_fails_temporarily(tmp_path, resolver, needed):
    command = build_lookup(resolver, tmp_path)

    async def main():
        world = Netns()
        world.needed = frozenset({NEW_ADDRESS, "resets", *needed})
        cluster = await world.open(["db", "api"], tmp_path / "nodes")

        async def look_up(name):
            return (await cluster.run("api", [*command, name], 60)).check().stdout.decode().strip()

        try:
            assert await look_up("db") == cluster.address("db") and await look_up("nowhere") == "unknown"
            await cluster.move_to_new_address("db")
            async with asyncio.timeout(120):
                for wanted in ("unknown", "temporary"):
                    while (found := await look_up("db")) != wanted:
                        assert found in ("unknown", "temporary")
            await cluster.start("db", ["sleep", "600"], {})
            assert await look_up("db") == cluster.address("db")
            client = await cluster.create_client_in_network(Lookup)
            assert await client.find_error("nowhere") == socket.EAI_NONAME
        finally:
            await cluster.close()

    asyncio.run(main())


class Lookup:
    def find_error(self, name):
        with pytest.raises(socket.gaierror) as raised:
            socket.getaddrinfo(name, 80)
        return raised.value.errno


ON_ANOTHER_MACHINE = """
import asyncio, os, pathlib, socket, sys
from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.netns.cluster import Netns

pathlib.Path("switch").write_text("passwd: files\\ngroup: files\\n  hosts: dns [UNAVAIL=return] files")
linux.mount("switch", "/etc/nsswitch.conf", None, linux.MS_BIND)
linux.mount("tmpfs", "/run", "tmpfs")
os.mkdir("/run/nscd")
socket.socket(socket.AF_UNIX).bind("/run/nscd/socket")

async def main():
    world = Netns()
    world.options["share"] = sys.argv[1]
    cluster = await world.open(["db"], pathlib.Path("nodes"))
    script = "ls /run/nscd; getent hosts db; id -un; id -gn; grep . /etc/nsswitch.conf"
    print((await cluster.run("db", ["sh", "-c", script], 60)).stdout.decode())
    await cluster.close()

asyncio.run(main())
"""


@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize("share", ["", "/run"])
def test_the_machines_resolver_does_not_reach_a_node(tmp_path, share):
    require_programs("unshare", "getent")
    done = run(["unshare", "-rm", sys.executable, "-c", ON_ANOTHER_MACHINE, share], tmp_path)
    expected = "198.18.0.1 db root root passwd: files group: files hosts: files dns"
    assert done.stdout.split() == expected.split(), done.stderr
