"""Address templates give go-sockaddr's results. The expected values were printed by its version 1.0.2."""

from __future__ import annotations

import ipaddress
import json
import shutil
import subprocess

import pytest

from splitbrain.impl.net import interfaces
from splitbrain.impl.net.address_templates import expand_templates
from splitbrain.impl.net.interfaces import BROADCAST, LOOPBACK, MULTICAST, UP, Interface

MACHINE = [
    Interface(name, ipaddress.ip_interface(address), flags, name == "eth0")
    for name, flags, addresses in (
        ("lo", UP | LOOPBACK, "127.0.0.1/8 ::1/128"),
        ("br0", UP | BROADCAST | MULTICAST, "172.17.0.1/16"),
        ("eth0", UP | BROADCAST | MULTICAST, "192.168.1.5/24 11.0.0.5/24 fd00::5/64"),
        ("eth1", UP | BROADCAST | MULTICAST, "10.0.0.5/8"),
        ("eth2", BROADCAST | MULTICAST, "10.9.0.5/24"),
    )
    for address in addresses.split()
]
ALL = 'join "address" ","'
CASES = {
    "GetPrivateIP": "192.168.1.5",
    "GetPrivateIPs": "10.0.0.5 172.17.0.1 192.168.1.5 10.9.0.5 fd00::5",
    "GetPublicIP": "11.0.0.5",
    'GetInterfaceIP "eth1"': "10.0.0.5",
    "GetInterfaceIPs `eth0|br`": "172.17.0.1 192.168.1.5 11.0.0.5 fd00::5",
    'GetInterfaceIP "en0"': "",
    'GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address"': "10.0.0.5",
    'GetAllInterfaces | include "name" "^eth" | include "flags" "forwardable|up" | attr "address"': (
        "192.168.1.5"
    ),
    '- GetAllInterfaces|include "name" "^lo"|include "flags" "loopback|up"|attr "address" -': "127.0.0.1",
    f'GetPrivateInterfaces | exclude "type" "ipv6" | {ALL}': "192.168.1.5,10.0.0.5,172.17.0.1",
    f'GetPrivateInterfaces | exclude "name" "br.*" | {ALL}': "192.168.1.5,fd00::5,10.0.0.5",
    f'GetAllInterfaces | include "flags" "loopback" | {ALL}': "127.0.0.1,::1",
    f'GetAllInterfaces | exclude "flags" "up" | {ALL}': "10.9.0.5",
    f'GetAllInterfaces | include "rfc" "1918" | sort "-size,address" | limit 2 | {ALL}': (
        "10.9.0.5,192.168.1.5"
    ),
    f'GetAllInterfaces | include "address" "^10\\\\." | include "size" "8" | {ALL}': "10.0.0.5",
    'GetAllInterfaces | unique "name" | offset -2 | join "name" " "': "eth1 eth2",
    'GetDefaultInterfaces | math "network" "-2" | attr "address"': "192.168.1.254",
    'GetDefaultInterfaces | math "address" "+256" | attr "first_usable"': "192.168.2.1",
}


def braced(pipeline: str) -> str:
    return "{{" + pipeline + "}}"


@pytest.mark.parametrize(("pipeline", "expected"), CASES.items())
def test_a_template_selects_what_go_sockaddr_selects(pipeline, expected) -> None:
    assert expand_templates(f"<{braced(pipeline)}>", MACHINE) == f"<{expected}>"


@pytest.mark.parametrize(
    ("pipeline", "error"),
    [
        ("range GetAllInterfaces", "must begin with a function"),
        ("GetAllInterfaces", "must end in attr"),
        (f'GetAllInterfaces | include "flags" "upp" | {ALL}', "'upp' is none of up, down"),
        (f'GetAllInterfaces | include "name" "(" | {ALL}', r"missing \)"),
        (f'GetAllInterfaces | include "network" "ten" | {ALL}', "'ten' does not appear to be"),
    ],
)
def test_a_mistake_names_the_wrong_part(pipeline, error) -> None:
    with pytest.raises(ValueError, match=error):
        expand_templates(braced(pipeline), MACHINE)


@pytest.mark.skipif(shutil.which("ip") is None, reason="needs iproute2")
def test_the_interfaces_are_those_that_ip_lists() -> None:
    expected = {
        (link["ifname"], f"{one['local']}/{one['prefixlen']}", "UP" in link["flags"])
        for link in json.loads(subprocess.check_output(["ip", "-json", "address"]))
        for one in link["addr_info"]
        if not one["local"].startswith("fe80:")
    }
    assert {
        (one.name, str(one.address), bool(one.flags & UP)) for one in interfaces.list_interfaces()
    } == expected
