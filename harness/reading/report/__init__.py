"""Builds a run's report: one self-contained HTML page, made from the files in the run's directory.

Rules
-----
1. The page needs no network and cannot use one. Its Content-Security-Policy forbids every request, and
   allows only the embedded scripts, by their hashes, and the file of `private_logs`.
2. The verdict comes first, as plain HTML that needs no script. So does the evidence, as SVG. Charts are
   drawn when the browser is idle.
3. Values from clients, logs and nemeses are never treated as markup. The template escapes them, and the
   scripts insert them as text.
4. The page never fails. Where data is missing, damaged or too long, the page says so instead.

Modules: `run_files` loads the run, and `embedded_run` packs it into the page. `formatting` formats text.
`account` has the `leaders`, `fault_spans`, `fault_service` and `fault_table` that all sentences read.
`findings` and `divergence` locate the failures, and `explanation` relates them to the account.
`story` tells a failure with `expectations` and `key_faults`. `run_page` puts the parts together,
and `issue` writes issue.md with `issue_files`, `reproduction`, `key_log_lines` and `markdown`.
`extent` says how far a failure reaches, and `lock_holders` finds the holders of one lock.
`overview` tells any run with `topology` and `downtime`, and `overview_chart` draws it.
`evidence`, `linearization` and `cycle` lay out the diagrams of violations. `protocol` and `log_events`
prepare the protocol view, `series` and `charts` the Bokeh charts, and `run_logs`, `logs` and `log_times` the
log viewer. `operation_list` encodes the operations, which operations.js filters by the view of view.js.
page.js, logs.js and protocol.js draw the rest.
`pages`, base.css and base.js are shared with the store's index.
"""

from splitbrain.harness.reading.report.run_page import render_page, write

__all__ = ["render_page", "write"]
