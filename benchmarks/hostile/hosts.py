"""The fuzz target for the readers of `--hosts`.

A reader may refuse any input with a one-line SetupError. A control character in the output is a finding.
The built-in evaluator replaces `ssh -G`, so that no process starts.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.ssh import hosts

from .reader import NUMBERS, Reader

_SEPARATOR = b"\n====\n"
"""Splits an input into the file, and a second file that is both group_vars/all and ~/.ssh/part."""
_SEEDS = [
    "n1 host=192.0.2.7 port=22 user=admin key=~/id jump=gate address=a ; first\nu@[::1]:23\ngate\n",
    "[db]\ndb[01:03]:22 ansible_host='a' x=[1]\n[all:children]\ndb\n[db:vars]\nansible_group_priority=2\n"
    "ansible_ssh_common_args='-J u@gate:2 -o ProxyCommand=\"ssh -W %h:%p gate\"'\n====\nansible_user: u\n",
    "all:\n  vars: &v {ansible_port: 2, a: !vault x, b: 2001-01-01}\n  children:\n    db:\n      hosts:\n"
    "        db[a:c]:\n          <<: *v\n          ansible_connection: ssh\n",
    '{\n\t"all": {"hosts": {"db1": {"ansible_python_interpreter": "auto"}}}}',
    'Host db1 "first" !x # a\n HostName=%h.example\n Port 2\n User u\n IdentityFile %d/k\n ProxyJump a,b:2\n'
    "Host db2\n ProxyCommand sh -c 'ssh -l u gate nc %h %p'\nHost *\n Include part\n"
    "====\nHost gate\n ProxyCommand nc -x proxy:1080 %h %p\n",
]
_WORDS = [
    *b"all ungrouped hosts vars children bastion gate db1 db[1:3] [a:z:2] ansible_host ansible_port"
    b" ansible_user ansible_connection local Host Match HostName Port ProxyJump ProxyCommand none".split(),
    *b"null true [] {} '' {{x}} * ! %h %% &v *v << = : # ; \\ \" ' [::1]".split(),
    *NUMBERS,
    b"\n",
]
_SKIPPED = re.compile(rb"canonicali[sz]e|include.*(?:/|\.\.)", re.IGNORECASE)
"""These would make ssh query DNS, or read files outside the scratch directory."""


def _read(data: bytes) -> None:
    if _SKIPPED.search(re.sub(rb"[\0\"']", b"", data)):
        return
    first, _, second = data.partition(_SEPARATOR)
    Path("input").write_bytes(first)
    Path("group_vars/all").write_bytes(second)
    Path(".ssh/part").write_bytes(second)
    try:
        found = hosts.load_hosts_with_notes("input")
        lines = [*found.notes, *(host.describe() for host in found.hosts)]
    except SetupError as error:
        lines = [str(error)]
    assert all(line.isprintable() for line in lines), lines


def _prepare() -> None:
    for name in ("group_vars", ".ssh"):
        Path(name).mkdir()
    os.environ["HOME"] = os.environ["PATH"] = os.getcwd()


HOSTS = Reader(_read, lambda: map(str.encode, _SEEDS), _WORDS, _prepare, slow_seconds=10.0)
