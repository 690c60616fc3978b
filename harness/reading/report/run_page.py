"""Collects the content of a run's report, and renders page.html with it."""

from __future__ import annotations

import base64
import gzip
import hashlib
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any

from splitbrain.harness.history import FAIL, OK
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.reading.report import embedded_run, formatting, pages
from splitbrain.harness.reading.report.run_files import (
    StoredRun,
    load,
    read_isolation_notes,
    read_setup_texts,
)
from splitbrain.harness.reading.report.trust_advice import advise_on_trust
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.records.standings import is_open
from splitbrain.harness.store import FAILED
from splitbrain.harness.store.commands import format_published_command, make_command_portable
from splitbrain.harness.store.coverage import collect_passing_findings, list_untested
from splitbrain.harness.store.fallback import format_fallback_notices
from splitbrain.harness.store.paths import LOGS
from splitbrain.harness.store.public_files import PublicFiles
from splitbrain.harness.store.signatures import list_keys, list_symptom_keys
from splitbrain.harness.verdict import Evidence

if TYPE_CHECKING:
    from splitbrain.harness.reading.report.overview import Overview
    from splitbrain.harness.reading.report.story import Analysis


_HERE = Path(__file__).parent
_SCRIPTS = ("view", "operations", "protocol", "logs", "page")


def write(directory: Path) -> Path:
    """Write `report.html` into a run's directory, and return its path. The run may be incomplete.

    A failed run also gets `issue.md`, and the logs of a user's programs get a private file. Raises
    NotADirectoryError if the directory is missing, and OSError if a file cannot be written.
    """
    from splitbrain.harness.reading.report import issue, private_logs, story

    if embedded_run.is_restored(directory):  # a new report would lack the logs
        return directory / embedded_run.REPORT
    analysis = story.analyze(load(directory))
    is_private = private_logs.has_private_logs(analysis.run)
    if is_private:
        packed = _compress_to_base64(_encode_json(private_logs.collect_logs(analysis)))
        pages.write(directory / LOGS, f'window.privateLogs = "{packed}";\n')
    page = pages.write(
        directory / "report.html",
        _render(analysis, has_issue=analysis.run.has_issue, has_logs=not is_private),
    )
    issue.write_issues(analysis)
    return page


def render_page(run: StoredRun) -> str:
    """Render the run's report as HTML. It has the logs, so it must not be published."""
    from splitbrain.harness.reading.report import story

    return _render(story.analyze(run), has_issue=False, has_logs=True)


def _render(analysis: Analysis, *, has_issue: bool, has_logs: bool) -> str:
    from splitbrain.harness.reading.report import extent, figures, key_log_lines, private_logs, responses

    run = analysis.run
    data, shown = _build_report_content(analysis)
    if has_logs:
        data |= private_logs.collect_logs(analysis)
    is_citing = has_issue and not has_logs
    cited = (
        key_log_lines.choose_key_lines(analysis.logs, analysis.story) if is_citing and analysis.story else []
    )
    packed = _compress_to_base64(_encode_json(data))
    bokeh = figures.read_bokeh_script() if "charts" in data else ""
    word, tone, why = formatting.build_headline(run.subject)
    outcome = run.subject.outcome if run.subject else "unknown"
    if outcome == "crashed" and analysis.story:
        word = analysis.story.headline
    if run.subject and tone == "doubt" and not why:  # the reason is the evidence, which is far below
        why = next((one.summary for one in run.subject.verdicts if one.valid == "unknown"), "")
    name = formatting.OUTCOME_NAMES[outcome]
    if run.results is not None and is_open(run.results.standings):
        tone = "doubt" if any(standing.doubt for standing in run.results.standings) else "kept"
        name = formatting.KNOWN_FAILURE if tone == "kept" else formatting.OUTCOME_NAMES["unknown"]
    scripts = {name: (_HERE / f"{name}.js").read_text(encoding="utf-8") for name in _SCRIPTS}
    command = format_published_command(run.test, run.directory) if run.test is not None else ""
    return pages.render(
        _HERE / "page.html",
        {**scripts, "bokeh": bokeh},
        _HERE / "page.css",
        nonce="" if has_logs else hashlib.sha256(packed.encode()).hexdigest()[:32],
        logs_file="" if has_logs else LOGS,
        cited_lines=[str(line)[: key_log_lines.LINE_LENGTH_MAX] for line in cited],
        run=run,
        store_links=pages.find_store_links(run.directory),
        test=run.test,
        results=run.results,
        excuses=formatting.group_by_excuse(run.results) if run.results else {},
        failure_keys=list_symptom_keys(run.results) if run.results else [],
        story=analysis.story,
        has_issue=has_issue,
        has_other_issues=run.results is not None and len(list_keys(run.results)) > 1,
        standings=[(kept, format_title(kept.key)) for kept in run.results.standings] if run.results else [],
        word=word,
        tone=tone,
        why=why,
        outcome_name=name,
        has_failed=outcome in FAILED,
        extent=extent.describe_extent(analysis, shown["pools"], why) if outcome in FAILED else why,
        other_failures=extent.list_other_failures(analysis) if outcome in FAILED else [],
        unfolds_outage=outcome in FAILED and extent.has_outage_beside_failure(analysis),
        fallback_notices=format_fallback_notices([run.test.fallback] if run.test is not None else []),
        findings=collect_passing_findings(run.results.verdicts) if run.results is not None else {},
        untested=list_untested(run.results) if run.results is not None else [],
        responses=responses.summarize_responses(run),
        log_errors=_list_log_errors(run),
        isolation=read_isolation_notes(run),
        models=list(formatting.describe_consistency_models(run.results)),
        command=command,
        trust_advice=advise_on_trust(command, run.directory),
        complete_command=shlex.join(make_command_portable(run.test, run.directory))
        if run.test is not None
        else "",
        bokeh=_compress_to_base64(bokeh.encode()),
        data=packed,
        protocol=data.get("protocol"),
        carried=embedded_run.pack_public_files(run.files or PublicFiles(run.directory)),
        texts=read_setup_texts(run),
        **shown,
    )


def _list_log_errors(run: StoredRun) -> list[tuple[str, LoggedError]]:
    """Return the errors in the nodes' logs, each with its consequence for the run."""
    if run.results is None:
        return []
    return [
        (f"{one.node} crashed" if one.kind == "crash" else "Fails the run", one.error)
        for one in run.results.problems
        if one.error is not None and one.error.line
    ] + [("Does not affect the verdict", one) for one in run.results.log_findings]


def _build_report_content(analysis: Analysis) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the report's content as two dicts: the data for its JavaScript, and its template variables."""
    from splitbrain.harness.reading.report import (
        account,
        cycle,
        evidence,
        invariant_proof,
        linearization,
        logs,
        overview_chart,
        protocol,
        series,
    )
    from splitbrain.harness.reading.report.findings import order_evidence
    from splitbrain.harness.reading.report.overview import Overview

    run, found = analysis.run, analysis.logs
    history, overview = run.history, Overview(*analysis.account)
    seconds = series.get_duration_seconds(history) if history is not None else 0.0
    data: dict[str, Any] = {"seconds": seconds}
    shown: dict[str, Any] = {
        "seconds": seconds, "operations": 0, "ended": {}, "outcomes": series.OUTCOMES,
        "steps": [], "member_rows": [], "answered_by": {}, "clocks": {}, "pools": [], "chart": None,
        "overview": overview, "processes": {},
        "has": dict.fromkeys(("faults", "operations", "offences"), False), "events": 0,
    }  # fmt: skip
    findings = [one.finding for one in reversed(analysis.explanations)]
    ordered = order_evidence(run.results, findings) if run.results is not None else []
    if history is not None:
        proofs = [one for verdict, one in ordered if verdict.valid in ("invalid", "allowed")]
        affected = [op.index for finding in findings for op in finding.affected]
        shown |= _build_history_content(overview, proofs, affected, data)
        main = next((one.finding for one in analysis.explanations), None)
        shown["chart"] = overview_chart.lay_out_chart(overview, shown["pools"], main)
    pictures = []
    faults = [row for row in overview.faults if not row.has_missed]
    for verdict, one in ordered:
        drawn = evidence.lay_out_diagram(history, one, faults) if history is not None else None
        order = linearization.lay_out_diagram(history, one, faults)
        pictures.append((verdict, one, drawn, order, cycle.lay_out_diagram(history, one)))
    shown["pictures"] = pictures
    shown["explanations"] = analysis.explanations
    shown["server_states"] = [
        invariant_proof.list_server_states(run, one.finding.violation) for one in analysis.explanations
    ]
    # A broken invariant ends the run after the last event of its history.
    shown["seconds"] = max([seconds, *(finding.at for finding in findings if finding.violation)])
    spans = overview.spans
    data["moments"] = [
        *({"at": one.begin, "kind": "fault", "text": f"Begins: {one.text}"} for one in spans),
        *(
            {"at": one.end, "kind": "fault", "text": f"Ends: {one.text}"}
            for one in spans
            if one.end <= seconds
        ),
        *({"at": one.finding.at, "kind": "wrong", "text": one.sentences[0]} for one in shown["explanations"]),
    ]
    shown["logs"] = found
    data["nodes"] = {log.node: overview.topology.label(log.node) for log in found}
    if steps := account.list_protocol_events(run, found):
        data["protocol"] = protocol.build_protocol_diagram_data(
            steps, run.nodes, faults, run.results, history, findings[-1] if findings else None
        )
        data["protocol"]["datacenters"] = overview.topology.datacenters
        accused = findings[-1].nodes if findings else ()
        data["protocol"]["home"] = overview.topology.find_datacenter(next(iter(accused or run.nodes), ""))
    shown["levels"] = logs.LEVELS
    return data, shown


def _build_history_content(
    overview: Overview, proofs: list[Evidence], affected: list[int], data: dict[str, Any]
) -> dict[str, Any]:
    """Build the parts of the report that show the history.

    Add the charts and operations to `data`, which the page's JavaScript reads, and return the variables for
    the HTML template. The operations of `proofs` and of the events `affected` are marked as offending.
    """
    from splitbrain.harness.reading.report import (
        charts,
        member_table,
        member_views,
        operation_list,
        script_steps,
        series,
    )
    from splitbrain.harness.reading.report.evidence import list_operation_indices
    from splitbrain.harness.reading.report.usage import assign_usage_colours, read_usage

    run = overview.run
    assert run.history is not None
    history, nodes = run.history, run.nodes
    hosts = [*dict.fromkeys([*nodes, *(run.test.roles.requests_to if run.test else ())])]
    row, rows = operation_list.assign_rows(history, run.test.concurrency if run.test else 0, hosts)
    start, end = operation_list.measure_operations(history)
    cited = [*affected, *(event for proof in proofs for event in proof.operations)]
    offending = list_operation_indices(history, Evidence(summary="", operations=cited))
    pools = member_views.list_pools(history, overview.topology, proofs)
    answers = series.extract_datacenter_intervals(history)
    offsets = series.extract_clock_offsets(history)
    usage = read_usage(run.directory, run.warnings)
    has_faults = bool(overview.faults and len(history))
    if len(history):
        data["charts"] = charts.build_bokeh_document(
            series.get_duration_seconds(history),
            (end - start) / 1e6,
            rows,
            overview.faults,
            answers,
            offsets,
            nodes,
            pools=pools,
            usage=usage,
            label=overview.topology.label,
        )
    if rows:
        data["operations"] = operation_list.encode_operations(history, row) | {
            "offending": offending,
            "outcomes": {outcome: category.name for outcome, category in series.OUTCOMES.items()},
            "glosses": [(f, formatting.add_gloss(f)) for f in history.fs],
        }
    ok, fail = (int((history.operations.outcome == code).sum()) for code in (OK, FAIL))
    return {
        "steps": script_steps.list_script_steps(run),
        "member_rows": member_table.list_member_rows(run),
        "operations": len(row),
        "events": len(history),
        "ended": {"ok": ok, "fail": fail, "info": len(row) - ok - fail},
        "answered_by": charts.categorize_datacenters(answers),
        "clocks": charts.assign_colours(offsets),
        "processes": assign_usage_colours(usage),
        "pools": pools,
        "has": {"faults": has_faults, "operations": bool(row), "offences": bool(offending)},
    }


def _encode_json(data: dict[str, Any]) -> bytes:
    import msgspec

    return msgspec.json.encode(data)


def _compress_to_base64(data: bytes) -> str:
    """Compress `data` with gzip, and encode it as base64 for embedding in the HTML page.

    The result is about a third of the size, and contains no markup.
    """
    return base64.b64encode(gzip.compress(data, compresslevel=6, mtime=0)).decode()
