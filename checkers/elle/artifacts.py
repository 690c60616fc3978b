"""Writes the outputs of an analysis: Elle's JSON, and a directory of explanations and diagrams.

The directory has Elle's layout. `<anomaly>.txt` explains each case, and `<anomaly>/0.svg` and so on draw the
cycles.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers.elle import consistency, picture
from splitbrain.checkers.elle.analysis import Analysis
from splitbrain.checkers.elle.cases import AnomalyCase
from splitbrain.checkers.elle.transactions import Transactions
from splitbrain.harness.history import FAIL, OK

SEARCH_TIMEOUT = "cycle-search-timeout"


def to_elle_json(analysis: Analysis) -> dict[str, Any]:
    """Return the analysis as the JSON that elle-cli prints, with splitbrain's verdict under "verdict"."""
    valid: Any = {"valid": True, "invalid": False}.get(analysis.valid, "unknown")
    result: dict[str, Any] = {"valid?": valid}
    anomalies: dict[str, Any] = {
        name: [_case_to_json(case) for case in analysis.cases[name]]
        for name in analysis.forbidden_anomalies_found
    }
    if analysis.forbidden.intersection(analysis.unsure):
        anomalies[SEARCH_TIMEOUT] = [{"anomaly-spec-type": name} for name in analysis.unsure]
    if analysis.nothing and analysis.valid == "unknown":
        anomalies["empty-transaction-graph"] = True
    if anomalies:
        ruled_out, also = consistency.find_ruled_out_models(analysis.cases)
        result |= {
            "anomaly-types": sorted(anomalies),
            "anomalies": anomalies,
            "not": ruled_out,
            "also-not": also,
        }
    return result | {"verdict": msgspec.to_builtins(analysis.to_verdict())}


def _case_to_json(case: AnomalyCase) -> dict[str, Any]:
    ops = [_operation_to_json(case.columns, one) for one in case.transactions]
    if not case.edges:
        return {"type": case.type, "ops": ops, "why": case.summary}
    steps = [
        {"type": edge, "key": reason.key, "value": reason.value, "value'": reason.after, "why": reason.why}
        for edge, reason in zip(case.edges, case.reasons, strict=True)
    ]
    return {"type": case.type, "cycle": [*ops, ops[0]], "steps": steps, "why": case.summary}


def _operation_to_json(transactions: Transactions, transaction: int) -> dict[str, Any]:
    event = transactions.get_last_event_index(transaction)
    outcome = {OK: "ok", FAIL: "fail"}.get(int(transactions.outcome[transaction]), "info")
    return {
        "index": event,
        "time": int(transactions.time[event]),
        "type": outcome,
        "process": int(transactions.process[transaction]),
        "f": "txn",
        "value": transactions.decode_micro_operations(transaction),
    }


def write_anomaly_artifacts(analysis: Analysis, directory: Path, picture_bytes_max: int) -> None:
    """Write explanations and diagrams of the forbidden anomalies into `directory`. Raises OSError."""
    for name in analysis.forbidden_anomalies_found:
        cases = analysis.cases[name]
        directory.mkdir(parents=True, exist_ok=True)
        found = analysis.counts[name]
        head = f"{name}: {found} found" + (f", {len(cases)} shown" if found > len(cases) else "")
        text = "\n\n".join([head, *(f"#{number}\n{_format_case(case)}" for number, case in enumerate(cases))])
        (directory / f"{name}.txt").write_text(text + "\n", encoding="utf-8")
        for number, case in enumerate(cases):
            if not case.edges:
                continue
            drawn = picture.draw_cycle_svg(case)
            if len(drawn.encode()) <= picture_bytes_max:
                (directory / name).mkdir(exist_ok=True)
                (directory / name / f"{number}.svg").write_text(drawn, encoding="utf-8")


def _format_case(case: AnomalyCase) -> str:
    """Return the summary of one example of an anomaly, with one sentence per line."""
    return case.summary.replace("; ", ";\n").replace(". T", ".\nT").replace(". So each", ".\nSo each")
