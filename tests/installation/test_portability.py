"""The code avoids what conda-forge's Python lacks. test_routes.py runs on that Python itself."""

import os
import re
import select
import subprocess

import pytest

from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.node import init
from tests.installation.sources import DIRECTORIES, ROOT, list_files

MISSING = re.compile(
    r"\b(?:os\.(?:pidfd_open|P_PIDFD|memfd_create|MFD_|copy_file_range|RWF_)"
    r"|signal\.pidfd_send_signal|select\.EPOLLEXCLUSIVE|fcntl\.F_(?:ADD_|GET_)?SEAL|mmap\.MADV_FREE"
    r"|socket\.(?:TCP_NOTSENT_LOWAT|SO_INCOMING_CPU|IPPROTO_MPTCP|IPV6_(?:DONTFRAG|PATHMTU|RECVPATHMTU)))"
)
"""What Debian's Python 3.11 has and one of conda-forge's 3.11 to 3.15 lacks, except for exotic sockets."""


def test_no_source_uses_what_conda_forge_lacks():
    names = [name for name in list_files() if name.startswith(DIRECTORIES) and name.endswith(".py")]
    found = [(name, use) for name in names for use in MISSING.findall((ROOT / name).read_text())]
    assert found == [], "add the system call to harness/worlds/linux.py"


def test_a_pidfd_becomes_readable_when_the_process_exits():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        pidfd = linux.pidfd_open(process.pid)
        poll = select.poll()
        poll.register(pidfd, select.POLLIN)
        assert not poll.poll(0)
    assert poll.poll(0)
    assert not os.get_inheritable(pidfd)
    os.close(pidfd)
    with pytest.raises(ProcessLookupError):
        linux.pidfd_open(process.pid)


@pytest.fixture
def no_setsid(monkeypatch):
    spawn = os.posix_spawnp

    def refuse_setsid(*arguments, **options):
        if options.get("setsid"):
            raise NotImplementedError("posix_spawnp: setsid unavailable on this platform")
        return spawn(*arguments, **options)

    monkeypatch.setattr(os, "posix_spawnp", refuse_setsid)


def test_a_detached_process_leads_its_group_without_setsid(no_setsid):
    pid = linux.spawn_detached(["true"], {})
    assert os.getpgid(pid) == pid
    assert os.waitpid(pid, 0) == (pid, 0)


def test_a_nodes_process_leads_its_session_without_setsid(no_setsid):
    pid = init._spawn(["true"], {}, [1, 2])
    assert os.getsid(pid) == pid
    assert os.waitpid(pid, 0) == (pid, 0)
