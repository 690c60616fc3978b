"""Hides secrets in everything that is derived from a run. This package imports nothing else from splitbrain.

Rules
-----
1. A run's history, logs and nodes' files are raw. The checkers read those, so hiding changes no verdict.
2. One `Secrets` object holds a run's secrets. `harness.run.secret_sources` fills it, and
   `harness.store.secret_index` lets a later process rebuild it from the raw files.
3. An output never hides anything itself. It gets its data through one of four gates:

       records      `store.write_results` and `store.write_test_record`, from which the index is built
       a run        `report.run_files.load`, from which the report, its archive and issue.md are built
       terminals    `HidingStream`, around the streams of each command and each run
       pytest       the plugin, for the report of each test

4. Secrets are hidden in values before these are formatted, so hiding cannot damage JSON, XML or HTML.
"""

from splitbrain.harness.support.secrecy.context import HIDDEN
from splitbrain.harness.support.secrecy.known import Secrets
from splitbrain.harness.support.secrecy.process import (
    HidingStream,
    hide_in_streams,
    hide_recent_secrets,
    note_public,
    note_secrets,
    note_variables,
)

__all__ = [
    "HIDDEN",
    "HidingStream",
    "Secrets",
    "hide_in_streams",
    "hide_recent_secrets",
    "note_public",
    "note_secrets",
    "note_variables",
]
