"""Writes the index of a store after each run: a page for each night, and files for CI systems.

    store/index.html            the last night and what still fails (`harness.reading.index.page`)
    store/junit.xml             the last night for CI systems
    store/summary.md            the last night for a pull request
    store/nights/<night>/       the same three files for each night, as of that night
    store/runs.jsonl            the data behind all of them (`harness.reading.index.digests`)

Rules
-----
1. The index is derived from the store alone. It can be deleted, and `splitbrain index` rebuilds it.
2. Runs that end together update the index one at a time, so the last writer has seen them all. Each file is
   replaced atomically.
3. All links are relative, so a store can be moved.
"""

from splitbrain.harness.reading.index.updates import exists, update, update_or_print_error

__all__ = ["exists", "update", "update_or_print_error"]
