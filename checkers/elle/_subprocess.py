"""The subprocess of `checkers.transactions` for a history whose values are already in columns.

Writing such a history as JSON for `elle-py` would take longer than its analysis. The output is `elle-py`'s.
"""

from __future__ import annotations

import json
import pickle
import sys
from pathlib import Path

import msgspec

from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.elle import analysis
from splitbrain.checkers.elle.consistency import UnknownModelOrAnomaly
from splitbrain.checkers.elle.transactions import NotTransactions
from splitbrain.harness.history import BrokenHistory
from splitbrain.harness.support.kernels.startup import tune_process_for_checking
from splitbrain.harness.support.kernels.timing import COMPILATION


def _print_error(line: str) -> None:
    sys.stderr.write(f"elle-py: {line}\n")


def _analyse(file: Path) -> None:
    """Print the verdict. The parent process has written `file` into a private directory."""
    tune_process_for_checking(may_run_user_code=False)
    COMPILATION.tell = _print_error
    transactions, workload, fields = pickle.loads(file.read_bytes())
    options = analysis.Options(**{"initial": INFER_INITIAL} | fields)
    try:
        verdict = analysis.analyse(transactions, workload, options).to_verdict()
    except (NotTransactions, BrokenHistory, UnknownModelOrAnomaly) as error:
        _print_error(str(error))
    else:
        sys.stdout.write(json.dumps({"verdict": msgspec.to_builtins(verdict)}))


if __name__ == "__main__":
    _analyse(Path(sys.argv[1]))
