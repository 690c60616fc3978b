"""Runs a command as on a machine that lacks capabilities, to show that the tests skip there and do not fail.

    python -m tests.support.restricted container COMMAND...
    python -m tests.support.restricted architecture COMMAND...

`container` withholds what a default Docker container does. A seccomp filter refuses to create or enter
namespaces and to mount, and root keeps only Docker's default capabilities. The command adopts all orphans,
like a container's first process, so no init reaps them.

`architecture` makes uname(2) report a 32-bit machine, as `setarch i686` does, so the product refuses all that
needs x86-64.

Both apply to every descendant, and neither needs a privilege.
"""

import ctypes
import errno
import os
import struct
import sys

_REFUSED_CALLS = {
    "x86_64": {"unshare": 272, "setns": 308, "mount": 165},
    "aarch64": {"unshare": 97, "setns": 268, "mount": 40},
}
_DOCKER_CAPABILITIES = {0, 1, 3, 4, 5, 6, 7, 8, 10, 13, 18, 27, 29, 31}
"""CHOWN, DAC_OVERRIDE, FOWNER, FSETID, KILL, SETGID, SETUID, SETPCAP, NET_BIND_SERVICE, NET_RAW, SYS_CHROOT,
MKNOD, AUDIT_WRITE and SETFCAP, by their numbers in <linux/capability.h>."""

_LOAD_CALL_NUMBER, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_FAIL_WITH_ERRNO, _ALLOW = 0x0005_0000, 0x7FFF_0000
_PR_SET_SECCOMP, _PR_CAPBSET_DROP, _PR_SET_CHILD_SUBREAPER, _PR_SET_NO_NEW_PRIVS = 22, 24, 36, 38
_SECCOMP_MODE_FILTER = 2
_PER_LINUX32 = 8

_LIBC = ctypes.CDLL(None, use_errno=True)


def imitate_container():
    instructions = [(_LOAD_CALL_NUMBER, 0, 0, 0)]
    for number in _REFUSED_CALLS[os.uname().machine].values():
        instructions += [(_JUMP_IF_EQUAL, 0, 1, number), (_RETURN, 0, 0, _FAIL_WITH_ERRNO | errno.EPERM)]
    instructions.append((_RETURN, 0, 0, _ALLOW))
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *fields) for fields in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))
    _check(_LIBC.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
    _check(_LIBC.prctl(_PR_SET_SECCOMP, _SECCOMP_MODE_FILTER, program, 0, 0))
    _check(_LIBC.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0))
    if os.geteuid() == 0:
        with open("/proc/sys/kernel/cap_last_cap") as file:
            capabilities = set(range(int(file.read()) + 1))
        for capability in capabilities - _DOCKER_CAPABILITIES:  # the next exec applies the smaller set
            _check(_LIBC.prctl(_PR_CAPBSET_DROP, capability, 0, 0, 0))


def imitate_other_architecture():
    _check(_LIBC.personality(_PER_LINUX32))


def _check(result):
    if result == -1:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def main():
    restrictions = {"container": imitate_container, "architecture": imitate_other_architecture}
    if len(sys.argv) < 3 or sys.argv[1] not in restrictions:
        sys.exit(f"usage: python -m tests.support.restricted {'|'.join(restrictions)} COMMAND...")
    restrictions[sys.argv[1]]()
    # These skips are expected, and CI must not run them again.
    for name in ("CAPABLE_MACHINE", "ROOT_TESTS", "CAPABILITY_TESTS"):
        os.environ.pop(f"SPLITBRAIN_{name}", None)
    os.execvp(sys.argv[2], sys.argv[2:])


if __name__ == "__main__":
    main()
