"""The main job and the faults at system calls work on an aarch64 kernel, for an ordinary user."""

import re

import pytest

from tests.harness.worlds import arm_machine

pytestmark = pytest.mark.nightly

SYSCALL_TESTS = (
    *(f"tests/harness/worlds/test_{name}.py" for name in ("seccomp", "syscall_numbers", "notifications")),
    *("tests/harness/worlds/test_syscalls.py", "tests/harness/worlds/test_descriptors.py"),
    "tests/nemesis/test_syscall.py",
)


@pytest.fixture
def run(tmp_path):
    if (why := arm_machine.explain_why_unavailable()) is not None:
        pytest.skip(why)

    def run(command):
        status, output = arm_machine.run(f"test $(uname -m) = aarch64 && {command}", tmp_path)
        assert status == 0
        return output

    return run


def test_the_tests_of_system_calls_pass(run):
    # The variable turns a skip for a missing capability into a failure. Two checks also need clock faults.
    output = run(
        "SPLITBRAIN_CAPABLE_MACHINE=1 pytest -v --assert=plain -k 'not (conforms and clock)' "
        + " ".join(SYSCALL_TESTS)
    )
    assert set(re.findall(r"^(\S+)::.* PASSED", output, re.MULTILINE)) == set(SYSCALL_TESTS)


def test_the_main_job_passes_on_real_processes(run):
    # The machine has one processor, which is several times slower than a real one.
    output = run("pytest harness/ --nemesis=partition --world=netns --rate=20 --op-timeout=15")
    passed = re.findall(r"^(\w+)-partition +valid ", output, re.MULTILINE)
    assert passed == ["register", "set", "append", "session", "gossip"]
