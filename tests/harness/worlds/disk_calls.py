"""Makes file calls in a directory, and prints each result with the tree after it.

python disk_calls.py DIRECTORY STEPS, where STEPS is a JSON list of [call, argument, ...].
"""

import ctypes
import errno
import json
import os
import sys
import zlib

LIBC = ctypes.CDLL(None, use_errno=True)
AT_FDCWD, AT_SYMLINK_FOLLOW = -100, 0x400
FILES = {}


def check(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), "")


def fallocate(descriptor, mode, offset, length):
    check(LIBC.fallocate(descriptor, mode, ctypes.c_long(offset), ctypes.c_long(length)))


def keep(slot, descriptor):
    if slot in FILES:
        os.close(FILES[slot])
    FILES[slot] = descriptor


def link(slot, path):
    source = b"/proc/self/fd/%d" % FILES[slot]
    check(LIBC.linkat(AT_FDCWD, source, AT_FDCWD, path.encode(), AT_SYMLINK_FOLLOW))


def describe(descriptor):
    status = os.fstat(descriptor)
    attributes = {name: os.getxattr(descriptor, name).hex() for name in os.listxattr(descriptor)}
    data = None if os.path.isdir(descriptor) else zlib.crc32(os.pread(descriptor, 1 << 20, 0))
    return {"mode": status.st_mode, "links": status.st_nlink, "attributes": attributes, "data": data}


def describe_tree(root):
    tree = {}
    for directory, _, names in os.walk(root):
        for path in (f"{directory}/{name}" for name in (".", *names)):
            descriptor = os.open(path, os.O_RDONLY)
            tree[os.path.relpath(path, root)] = describe(descriptor)
            os.close(descriptor)
    return tree


CALLS = {
    "create": lambda slot, path: keep(slot, os.open(path, os.O_RDWR | os.O_CREAT, 0o644)),
    "open": lambda slot, path: keep(slot, os.open(path, os.O_RDONLY)),
    "tmpfile": lambda slot: keep(slot, os.open(".", os.O_RDWR | os.O_TMPFILE, 0o640)),
    "link": link,
    "mkdir": os.mkdir,
    "remove": lambda path: check(LIBC.remove(path.encode())),
    "rename": lambda old, new, flags: check(
        LIBC.renameat2(AT_FDCWD, old.encode(), AT_FDCWD, new.encode(), flags)
    ),
    "write": lambda slot, offset, length: os.pwrite(FILES[slot], bytes([length % 255 + 1]) * length, offset),
    "fallocate": lambda slot, *arguments: fallocate(FILES[slot], *arguments),
    "setxattr": lambda slot, name, length, flags: os.setxattr(FILES[slot], name, b"\0v" * length, flags),
    "removexattr": lambda slot, name: os.removexattr(FILES[slot], name),
    "fchmod": lambda slot: os.fchmod(FILES[slot], 0o700),
    "fsync": lambda slot: os.fsync(FILES[slot]),
}


def main(directory, steps):
    os.chdir(directory)
    for call, *arguments in json.loads(steps):
        try:
            result = CALLS[call](*arguments)
        except OSError as error:
            result = errno.errorcode[error.errno]
        print(json.dumps([call, result, [*map(describe, FILES.values())], describe_tree(".")]))


if __name__ == "__main__":
    main(*sys.argv[1:])
