"""Coverage-guided fuzzing of the readers of `--hosts`, with Atheris (libFuzzer).

    python -m benchmarks.fuzz_hosts [--seconds=240] [--seed=1] [--ssh]

A reader may refuse any input with a one-line SetupError. Any other exception, a control character in the
output, and an input that takes over 10 s are findings: the exit code is not 0, and the input is saved as
`crash-*` or `timeout-*`. No host is contacted. Without --ssh, the built-in evaluator replaces `ssh -G`, which
is slow to start.
"""

from __future__ import annotations

import argparse
import os
import re
import sys
import tempfile
from pathlib import Path

import atheris

with atheris.instrument_imports(include=["splitbrain", "yaml"]):
    from splitbrain.harness.worlds import SetupError
    from splitbrain.harness.worlds.ssh import hosts

SEPARATOR = b"\n====\n"
"""Splits an input into the file, and a second file that is both group_vars/all and ~/.ssh/part."""
SEEDS = [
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
SKIPPED = re.compile(rb"canonicali[sz]e|include.*(?:/|\.\.)", re.IGNORECASE)
"""These would make ssh query DNS, or read files outside the scratch directory."""


def read(data: bytes) -> None:
    if SKIPPED.search(re.sub(rb"[\0\"']", b"", data)):
        return
    first, _, second = data.partition(SEPARATOR)
    Path("input").write_bytes(first)
    Path("group_vars/all").write_bytes(second)
    Path(".ssh/part").write_bytes(second)
    try:
        found = hosts.load("input")
        lines = [*found.notes, *(host.describe() for host in found.hosts)]
    except SetupError as error:
        lines = [str(error)]
    assert all(line.isprintable() for line in lines), lines


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seconds", type=int, default=240)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--ssh", action="store_true", help="evaluate configurations with ssh -G")
    options = parser.parse_args()
    findings = Path.cwd()
    scratch = Path(tempfile.mkdtemp(prefix="fuzz-hosts-"))  # libFuzzer exits without running Python's cleanup
    for name in ("corpus", "group_vars", ".ssh"):
        (scratch / name).mkdir()
    for number, seed in enumerate(SEEDS):
        (scratch / "corpus" / str(number)).write_text(seed)
    os.chdir(scratch)
    os.environ["HOME"] = str(scratch)
    if not options.ssh:
        os.environ["PATH"] = str(scratch)
    flags = [
        f"-max_total_time={options.seconds}",
        f"-seed={options.seed}",
        f"-timeout={60 if options.ssh else 10}",
    ]
    flags += [f"-artifact_prefix={findings}/", "-max_len=2048", "-verbosity=0", "-print_final_stats=1"]
    atheris.Setup([sys.argv[0], *flags, "corpus"], read)
    atheris.Fuzz()


if __name__ == "__main__":
    main()
