"""Everything that knows what earlier releases stored. No other module asks for a file's version.

    documents      `upgrade`, which every reader calls before it decodes a file
    declarations   what old runs did not store of their adapters and workloads
    runs           the corrections that need several files of a run
    images         the files that an old crash image has in another place
    summaries      the corrections that need several lines of runs.jsonl
    messages       the codes that old files have only as words
    failure_names  the English names that failures had before they had keys
    crash_names    the earlier rules for naming a crash
    silent_kills   the power cuts that had no faulty disks
    bug_names      the earlier names of proconsul's bugs

To change a format, raise its number in `harness.records.formats`. A new field needs only a default that is
true of older files. Any other change needs a step in `documents`.
"""

from splitbrain.harness.store.upgrade.documents import (
    check_directory_formats,
    check_store_formats,
    reject_newer_format,
    upgrade,
)

__all__ = ["check_directory_formats", "check_store_formats", "reject_newer_format", "upgrade"]
