"""The results of runs on disk.

    store/<test name>/<timestamp>/
        test.json        the description of the run (`TestRecord`)
        history.jsonl    its events (`harness.history`), written as they happen
        history.columns  a cache of the history that loads quickly; can be deleted
        verdicts.json    its outcome (`Results`)
        report.html      the report, which embeds everything needed to check the run again
        logs.js          the logs that the report shows, unless they are proconsul's
        issue.md         a failure as a text for the tested program's tracker
        setup.json       the nodes' commands and configuration (`setup_record`)
        redactions.jsonl where the other files have secrets (`secret_index`)
        adapter.py       the source of the system's adapter
        workload.py      the source of a user's workload
        nodes/<node>/log each node's output
        lock             exists, and is locked, while the run is in progress
    store/<test name>/latest -> <timestamp>
    store/latest -> <test name>/<timestamp>
    store/splitbrain-store.txt, store/.gitignore    see `marking`

A store may have foreign files. `ownership` says what may be replaced or deleted, and lists a run's files.

test.json is written before the first operation, and history.jsonl grows during the run. So a run that is
killed at any moment can still be checked with `splitbrain check STORE`.
"""

from splitbrain.harness.records.run import (
    EXIT_CODES,
    FAILED,
    KEPT,
    AdapterAndWorldPropertiesRecord,
    FaultChartStyleRecord,
    Outcome,
    ProblemRecord,
    Results,
    TestRecord,
    VerdictSettingsRecord,
)
from splitbrain.harness.store.errors import NewerFormat, StoreError, make_unwritable_error
from splitbrain.harness.store.run_directory import (
    ADAPTER,
    LOCK,
    WORKLOAD,
    create_run_directory,
    create_timestamped_directory,
    format_current_time,
    hold_run_lock,
    list_runs,
    read,
    read_results,
    read_test_record,
    record_cluster_start_time,
    record_system_version,
    write,
    write_results,
    write_test_record,
)
from splitbrain.harness.store.software_versions import CHECKOUT, collect_versions
from splitbrain.harness.store.upgrade import check_directory_formats, check_store_formats

__all__ = [
    "ADAPTER",
    "CHECKOUT",
    "EXIT_CODES",
    "FAILED",
    "KEPT",
    "LOCK",
    "WORKLOAD",
    "AdapterAndWorldPropertiesRecord",
    "FaultChartStyleRecord",
    "NewerFormat",
    "Outcome",
    "ProblemRecord",
    "Results",
    "StoreError",
    "TestRecord",
    "VerdictSettingsRecord",
    "check_directory_formats",
    "check_store_formats",
    "collect_versions",
    "create_run_directory",
    "create_timestamped_directory",
    "format_current_time",
    "hold_run_lock",
    "list_runs",
    "make_unwritable_error",
    "read",
    "read_results",
    "read_test_record",
    "record_cluster_start_time",
    "record_system_version",
    "write",
    "write_results",
    "write_test_record",
]
