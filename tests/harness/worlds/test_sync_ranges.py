"""The sync of a range, against a model that copies pages from the cache to the disk."""

import os
from random import Random

from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.worlds.disk.unsynced import UnsyncedWrites

PAGE = 4096
CALLS = st.tuples(
    st.sampled_from(["write", "write", "dsync", "dsync", "resize", "fsync"]),
    st.sampled_from([0, 100, PAGE, 5000, 2 * PAGE - 1, 9000, 13000]),
    st.sampled_from([1, 600, PAGE, 9000]),
)


class File:
    def __init__(self, descriptor):
        self.descriptor, self.step = descriptor, 0
        self.content = UnsyncedWrites(lambda: self.step)
        self.durable = bytearray()
        self.truncated = None
        """The contents after an unsynced truncation."""
        self.allocated = 0

    def read(self):
        return os.pread(self.descriptor, 1 << 16, 0)

    def call(self, name, offset, length):
        self.step += 1
        if name == "fsync":
            self.content.sync(self.step)
            self.durable, self.truncated, self.allocated = bytearray(self.read()), None, 0
        elif name == "resize":
            size = len(self.read())
            self.content.record_resize(self.descriptor, offset)
            os.ftruncate(self.descriptor, offset)
            if offset != size:
                self.allocated = offset
            if offset < size:
                self.truncated = bytearray(self.read())
        else:
            self.content.record_write(self.descriptor, offset, length)
            os.pwrite(self.descriptor, bytes([self.step]) * length, offset)
        if name == "dsync":
            self.content.sync(self.step, range(offset, offset + length))
            self.save_pages(offset // PAGE * PAGE, -(-(offset + length) // PAGE) * PAGE)

    def save_pages(self, start, stop):
        pages = self.read()[start:stop]
        if self.truncated is not None:
            self.durable, self.truncated = self.truncated, None
        self.durable = self.durable.ljust(max(self.allocated, start + len(pages)), b"\0")
        self.durable[start : start + len(pages)] = pages


def cut_power_after(calls, random, may_keep_some):
    with open(os.memfd_create("file"), "rb") as stream:
        file = File(stream.fileno())
        for call in calls:
            file.call(*call)
        file.content.lose_unsynced_changes(file.descriptor, random, may_keep_some)
        return file.read(), file.durable


@settings(max_examples=300, deadline=None)
@given(st.lists(CALLS, max_size=10))
def test_the_worst_power_cut_leaves_exactly_the_synced_pages(calls):
    left, durable = cut_power_after(calls, Random(0), False)
    assert left == durable


@settings(max_examples=300, deadline=None)
@given(st.lists(CALLS, max_size=10), CALLS, st.integers())
def test_no_power_cut_takes_a_synchronous_write(calls, last, seed):
    _, offset, length = last
    left, durable = cut_power_after([*calls, ("dsync", offset, length)], Random(seed), True)
    assert left[offset : offset + length] == bytes([len(calls) + 1]) * length
    assert len(left) >= len(durable)
