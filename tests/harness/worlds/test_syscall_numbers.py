"""The tables of system calls agree with the kernel's headers, and cover every family of faults."""

import os
import re
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from splitbrain.harness.faults.file_calls import CAPABILITY_BY_CALL
from splitbrain.harness.worlds.node import disk_calls, syscalls
from splitbrain.harness.worlds.syscall_numbers import ARCHITECTURES

HEADERS = {"x86_64": "x86_64-linux-gnu/asm/unistd_64.h", "aarch64": "asm-generic/unistd.h"}


def pretend(monkeypatch, machine):
    monkeypatch.setattr(os, "uname", lambda: SimpleNamespace(machine=machine))


@pytest.mark.parametrize("machine", ARCHITECTURES)
def test_a_table_has_every_watched_call_that_the_kernel_defines(machine):
    if not (header := Path("/usr/include", HEADERS[machine])).exists():
        pytest.skip(f"there is no {header}, which is in linux-libc-dev")
    defined = dict(re.findall(r"^#define __NR_(\w+)\s+(\d+)$", header.read_text(), re.MULTILINE))
    needed = {"openat", "seccomp", *disk_calls.NAMES, *(syscall.name for syscall in syscalls._SYSCALLS)}
    assert ARCHITECTURES[machine].numbers == {name: int(defined[name]) for name in needed & defined.keys()}


@pytest.mark.parametrize("machine", ARCHITECTURES)
def test_every_family_of_calls_can_be_watched(machine, monkeypatch):
    pretend(monkeypatch, machine)
    assert {one.call for one in syscalls._index_syscalls_by_number().values()} == CAPABILITY_BY_CALL.keys()


@pytest.mark.parametrize(
    ("machine", "bits", "described"),
    [("riscv64", 64, "riscv64"), ("aarch64", 32, "aarch64 with a 32-bit Python")],
)
def test_another_architecture_is_refused(machine, bits, described, monkeypatch):
    pretend(monkeypatch, machine)
    monkeypatch.setattr(sys, "maxsize", 2 ** (bits - 1) - 1)
    assert syscalls.explain_why_unavailable().endswith(f"x86-64 or aarch64, and this machine is {described}")
