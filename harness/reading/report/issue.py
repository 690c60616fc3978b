"""Writes issue.md: a failure as a bug report for the authors of the tested program. Nothing is sent.

The report has the version, the steps to reproduce, the expected and observed behaviour, excerpts of the logs
and the configuration. The version comes from a system file's `version`, an adapter's `fetch_running_version`,
or the names of container images. The user's files come from setup.json, which leaves out hidden files, files
named like secrets, and Kubernetes manifests.

Rules
-----
1. The reader has never heard of splitbrain, and has only this text.
2. The user's directories are left out, as secrets are from every output.
3. What is not known, such as the version or the rate of repetition, is stated as unknown.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import msgspec

from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.reading.report import pages, run_files
from splitbrain.harness.reading.report.expectations import describe_load
from splitbrain.harness.reading.report.formatting import format_seconds
from splitbrain.harness.reading.report.issue_files import FILE as FILE
from splitbrain.harness.reading.report.issue_files import map_issue_paths
from splitbrain.harness.reading.report.key_log_lines import LINE_LENGTH_MAX, choose_key_lines
from splitbrain.harness.reading.report.markdown import Document
from splitbrain.harness.reading.report.operation_table import OperationRow, list_nearest_rows
from splitbrain.harness.reading.report.reproduction import describe_client, list_injection_hints
from splitbrain.harness.reading.report.run_files import StoredRun, read_config_files
from splitbrain.harness.reading.report.script_steps import list_script_steps
from splitbrain.harness.reading.report.services import FailedService, find_failed_service
from splitbrain.harness.reading.report.story import Analysis, Story, analyze, describe_restart
from splitbrain.harness.records.failure_kinds import format_title, is_key
from splitbrain.harness.records.node_files import FIXED_HOMES_PATH
from splitbrain.harness.store import (
    FAILED,
    Results,
    StoreError,
    TestRecord,
    ownership,
    read_results,
    redaction,
)
from splitbrain.harness.store.coverage import collect_passing_findings
from splitbrain.harness.store.fallback import format_fallback_notices
from splitbrain.harness.store.setup_record import NodeSetup, SetupRecord
from splitbrain.harness.store.software_versions import CHECKOUT
from splitbrain.harness.store.upgrade.failure_names import list_matching_keys
from splitbrain.harness.store.variants import read_variants, write_variants
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.verdict import ADVICE

_LENGTH_MAX = 55_000
"""No file is added that would exceed this length. GitHub accepts 65,536 characters."""
_OTHER_FAULTS_MAX = 20
_SCRIPT_STEPS_MAX = 50
_CELL_LENGTH_MAX = 200
_ERRORS_MAX = 2
_ISSUES_MAX = 6
_FILE_LENGTH_MAX = 20_000
_STEP_LENGTH_MAX = 600
_VARIANTS_MAX = 20
_PLACES = {
    "netns": "processes on one machine, each node in its own network namespace",
    "docker": "Docker containers",
    "kubernetes": "Kubernetes pods",
    "ssh": "separate hosts",
    "sim": "a deterministic simulation",
}


def write_issue(directory: Path, key: str, variants: Sequence[str] = ()) -> Path | None:
    """Write the issue about the run's failure `key`, and return its path, or None if the run lacks it.

    `variants` are the other forms of the same problem, as keys or sentences. The run keeps them.
    Raises OSError and StoreError.
    """
    run = run_files.load(directory)
    if run.results is None:
        return None
    key = list_matching_keys(run.results, key)[0]
    if (path := map_issue_paths(run.results, run.repeats).get(key)) is None:
        return None
    stored = _read_variants(directory)
    if others := [run.secrets.hide(name) for name in variants if name != key]:
        stored[key] = others
        write_variants(directory, stored)
    return _write_file(analyze(run.select_failure(key)), path, stored.get(key, ()))


def write_issues(analysis: Analysis) -> None:
    """Replace the run's issues with one for each of its failures. Raises OSError."""
    run = analysis.run
    ownership.remove_issues(run.directory)
    if run.test is None or not run.has_issue:
        (run.directory / FILE).unlink(missing_ok=True)  # a new check may have changed the verdict
        return
    # The analysis may have relabelled some evidence, but links use the stored keys.
    paths = map_issue_paths(read_results(run.directory), run.repeats)
    variants = _read_variants(run.directory)
    for position, (key, path) in enumerate(paths.items()):
        if position < _ISSUES_MAX or key in variants:
            own = analysis if len(paths) == 1 else analyze(run.select_failure(key))
            _write_file(own, path, variants.get(key, ()))


def _read_variants(directory: Path) -> dict[str, list[str]]:
    try:
        return read_variants(directory)
    except (StoreError, msgspec.MsgspecError, UnicodeError):  # an issue is of use without them
        return {}


def _write_file(analysis: Analysis, path: Path, variants: Sequence[str] = ()) -> Path | None:
    if (text := render_issue(analysis, variants)) is None:
        return None
    directory = analysis.run.directory
    for name in path.parent.parts:
        directory /= name
        if directory.is_symlink():  # a run from elsewhere must not choose where the file goes
            directory.unlink()
        directory.mkdir(exist_ok=True)
    return pages.write(directory / path.name, text)


def render_issue(analysis: Analysis, variants: Sequence[str] = ()) -> str | None:
    """Return the text, or None if the run has not failed. Raises OSError."""
    run, story = analysis.run, analysis.story
    if story is None or run.test is None or run.results is None or run.results.outcome not in FAILED:
        return None
    setup = run.setup or SetupRecord()
    places = [run.directory.resolve() / "nodes", run.directory.resolve(), Path(FIXED_HOMES_PATH)]
    text = Document(lambda words: redaction.shorten_paths(run.secrets.hide(words), places))
    program = setup.program or Path(run.system).stem
    if service := find_failed_service(run, story):
        program += f", service {service}"
    text.add_heading(f"{program}: {story.headline}", 1)
    text.add_list(_list_environment(run.test, setup, service))
    text.add_heading("Steps to reproduce")
    _add_steps(text, run, story, setup)
    text.add_heading("What was expected")
    text.add_paragraph(story.expected)
    text.add_heading("What happened")
    text.add_paragraph(*story.outage)
    if story.two_leaders:
        text.add_paragraph(story.two_leaders)
    _add_proof(text, story, run.results)
    _add_nearest_operations(text, run, story)
    _add_other_exits(text, run.results, story)
    _add_variants(text, story, variants)
    text.add_heading("How often it repeats")
    text.add_paragraph(
        *story.repeats or ["This run was not repeated with fewer faults, so it is unknown which it needs."]
    )
    if run.repeats and len(run.repeats.sets) > 1:
        rows = [
            (str(one.size), ", ".join(one.kinds), f"{one.failures} of {one.runs}") for one in run.repeats.sets
        ]
        text.add_table(("number of faults", "their kinds", "reruns that failed"), rows[:_OTHER_FAULTS_MAX])
    text.add_heading("Logs")
    _add_findings(text, analysis)
    _add_logs(text, analysis, story)
    text.add_heading("Commands and configuration")
    _add_configuration(text, run, setup)
    tool = f"splitbrain {run.test.versions.get('splitbrain', '')}".strip()
    text.add_paragraph(f"Found with {tool}, a fault-injection tool. Secrets are shown as {redaction.HIDDEN}.")
    return str(text)


def _list_environment(test: TestRecord, setup: SetupRecord, service: FailedService | None) -> list[str]:
    images = ", ".join(f"`{one}`" for one in sorted({node.image for node in setup.nodes.values()} - {""}))
    version = test.versions.get(test.system) or (images and f"the images {images}")
    if not version and (commit := test.versions.get(CHECKOUT)):
        version = f"not reported; the test was started in a checkout of the commit {commit}"
    if version and service and not (service.program and service.program.lower() in version.lower()):
        version += f" (of the application; if {service.name} runs other software, add its version)"
    kernel = (
        f", on Linux {test.versions['kernel']}"
        if test.world_traits.is_local and "kernel" in test.versions
        else ""
    )
    addresses = {name: f" ({one.address})" for name, one in setup.nodes.items() if one.address}
    names = dict.fromkeys([*test.nodes, *(name for name, one in setup.nodes.items() if one.starts)])
    settings = ", ".join(f"`{name}={value}`" for name, value in test.extra.items())
    return [
        f"Failed service: {service}" if service else "",
        f"Version: {version or 'not recorded; add it before you file this'}",
        f"Nodes: {', '.join(name + addresses.get(name, '') for name in names)}",
        f"Environment: {_PLACES.get(test.world, test.world)}{kernel}",
        *format_fallback_notices([test.fallback]),
        settings and f"Settings: {settings}",
        test.bug and f"A bug was put in on purpose: {test.bug}",
        f"All clocks ran {test.speed} times as fast as normal." * (test.speed != 1),
    ]


def _add_steps(text: Document, run: StoredRun, story: Story, setup: SetupRecord) -> None:
    assert run.test is not None and run.results is not None
    start = "Start the nodes" + " with the commands below" * bool(setup.nodes)
    steps = [
        *_list_setup_steps(start, setup),
        describe_load(run.test, run.results, run.history),
        *map(str, story.steps),
    ]
    script = list_script_steps(run)
    if story.steps and not script and (story.explanation is None or story.explanation.finding.window):
        steps.append("End all faults, wait for the system to recover, and read its data.")
    text.add_list(steps, is_numbered=True)
    if shown := script[-_SCRIPT_STEPS_MAX:]:
        text.add_paragraph(f"The test's {'last ' * (shown != script)}calls and faults, in order:")
        calls = [(format_seconds(at), *(one[:_CELL_LENGTH_MAX] for one in cells)) for at, *cells in shown]
        text.add_table(("at", "node", "step", "outcome"), calls)
    text.add_paragraph(story.basis)
    text.add_paragraph(*list_injection_hints(story))
    if others := story.other_steps:
        with text.fold(f"The run's {pluralize(len(others), 'other fault')}"):
            at = story.steps[0].at if story.steps else 0.0
            nearest = sorted(others, key=lambda one: abs(one.at - at))[:_OTHER_FAULTS_MAX]
            rest = len(others) - len(nearest)
            text.add_list([*map(str, sorted(nearest)), f"Left out: {rest} more." * bool(rest)])
    if requests := setup.requests or {name: [line] for name, line in run.test.requests.items()}:
        text.add_paragraph("The clients' requests, with braces around the parts that vary:")
        text.add_code("\n".join(f"{name}: {line}" for name, lines in requests.items() for line in lines))
    if setup.client:
        explanation, examples = describe_client(run, setup)
        text.add_paragraph(explanation)
        if examples:
            text.add_code("\n".join(examples))


def _list_setup_steps(start: str, setup: SetupRecord) -> list[str]:
    if any(node.preparations for node in setup.nodes.values()):
        start += ", in their order, including the set-up commands that run only once"
    if not setup.steps:
        return [f"{start}, and wait until they serve. Times count from then."]
    steps = [
        f"Set up once, on {node}: " + (f"`{line}`" if _fits_in_sentence(line) else "see the commands below.")
        for node, line in setup.steps
    ]
    return [f"{start}.", *steps, "Wait until the system serves. Times count from then."]


def _fits_in_sentence(command: str) -> bool:
    return len(command) <= _STEP_LENGTH_MAX and "`" not in command and command == " ".join(command.split())


def _add_operations(text: Document, rows: Sequence[OperationRow]) -> None:
    text.add_table(
        ("sent", "ended", "sent to", "operation", "outcome", "status and response"),
        [
            (
                format_seconds(row.sent),
                "never" if row.ended is None else format_seconds(row.ended),
                *(row.node, row.text, row.outcome, row.response),
            )
            for row in rows
        ],
    )


def _add_nearest_operations(text: Document, run: StoredRun, story: Story) -> None:
    if run.history is None or (main := story.explanation) is None or main.finding.is_exit:
        return
    rows = list_nearest_rows(run.history, main.finding)
    if {row.sent for row in rows} - {row.sent for row in main.operations}:
        text.add_paragraph("The nearest operations, with the nearest successful ones before and after:")
        _add_operations(text, rows)


def _remove_advice(sentence: str, results: Results) -> str:
    """Leave out the checkers' advice, which is for the author of the system file."""
    found = (evidence for verdict in results.verdicts for evidence in verdict.evidence)
    for advice in sorted(
        {str(evidence.details.get(ADVICE, "")) for evidence in found}, key=len, reverse=True
    ):
        sentence = sentence.replace(advice, "")
    return sentence.strip()


def _add_proof(text: Document, story: Story, results: Results) -> None:
    first, *rest = dict.fromkeys(_remove_advice(sentence, results) for sentence in story.proof)
    text.add_paragraph(first)
    text.add_paragraph(*rest)
    if story.place_lines:
        text.add_code("\n".join(story.place_lines))
    if main := story.explanation:
        _add_operations(text, main.operations)
        if main.operations:
            text.add_paragraph(
                "A numbered process is a client." * any("process " in one for one in story.proof)
            )
        text.add_list(str(one) for one in main.involved if not one.is_victim)
        if main.calls:
            text.add_paragraph(
                f"These calls carried the request's ID, {main.calls.followed}"
                + f" (left out: {main.calls.left_out} more)" * bool(main.calls.left_out)
                + ":"
                if main.calls.followed
                else "These calls were nearest in time. Some may belong to other requests:"
            )
            rows = [
                (format_seconds(one.at), one.sender, one.receiver, one.text) for one in main.calls.messages
            ]
            text.add_table(("at", "from", "to", "message"), rows)


def _add_other_exits(text: Document, results: Results, story: Story) -> None:
    told = story.explanation.finding.at if story.explanation else None
    exits = [
        f"At {format_seconds(crash.at)}, {crash.node} exited ({crash.status}). {describe_restart(crash)}"
        for crash in results.problems
        if crash.kind == "crash" and crash.status and crash.at is not None and crash.at != told
    ]
    if exits:
        text.add_paragraph("In the same run, these nodes exited by themselves:")
        text.add_list(exits[:_VARIANTS_MAX])


def _add_variants(text: Document, story: Story, variants: Sequence[str]) -> None:
    titles = [*dict.fromkeys(format_title(name) if is_key(name) else name for name in variants)]
    if titles:
        text.add_paragraph("These seem to be variants of the same bug:")
        text.add_list(titles[:_VARIANTS_MAX])
    if rest := titles[_VARIANTS_MAX:]:
        text.add_paragraph(f"Left out: {len(rest)} more.")
    if others := [title for title in story.other_symptoms if title not in titles]:
        text.add_paragraph(f"The run also showed: {'; '.join(others)}.")


def _add_findings(text: Document, analysis: Analysis) -> None:
    verdicts = analysis.run.results.verdicts if analysis.run.results else []
    for sentence in collect_passing_findings(verdicts).values():
        text.add_paragraph(f"A finding, which did not fail the run: {sentence}")


def _add_logs(text: Document, analysis: Analysis, story: Story) -> None:
    survived = analysis.run.results.log_findings if analysis.run.results else []
    fatal = [one.error for one in analysis.run.results.problems if one.error] if analysis.run.results else []
    errors: dict[str, LoggedError] = {}
    for error in (one for one in (story.errors or (*fatal, *survived)) if one.excerpt):
        errors.setdefault(error.name, error)
    for error in [*errors.values()][:_ERRORS_MAX]:
        text.add_paragraph(f"{error.node} logged" + ", without failing the run" * (error in survived) + ":")
        text.add_code(error.excerpt)
    if story.errors and (first := story.errors[0]).last_entries:
        text.add_paragraph(f"The last entries that {first.node} logged before it exited, one line of each:")
        text.add_code(first.last_entries, line_max=LINE_LENGTH_MAX)
    if lines := choose_key_lines(analysis.logs, story):
        text.add_paragraph("Selected lines from the time of the faults and the failure:")
        text.add_code("\n".join(map(str, lines)), line_max=LINE_LENGTH_MAX)
    elif not errors:
        text.add_paragraph("No unusual line was found." if analysis.logs else "The nodes left no logs.")


def _add_configuration(text: Document, run: StoredRun, setup: SetupRecord) -> None:
    if not setup.nodes:
        text.add_paragraph("The commands were not recorded.")
    elif setup.system_file and run.test is not None and run.test.world_traits.is_local:
        text.add_paragraph(
            "Each node ran in its own directory `./NAME/data`, which began empty. Its name was a host name.",
            "In the commands, make `.` the absolute path of the directory with those and the files below.",
        )
    names_by_commands: dict[tuple[str, ...], list[str]] = {}
    for name, node in setup.nodes.items():
        names_by_commands.setdefault((node.image, *_list_node_commands(node)), []).append(name)
    for (image, *commands), names in names_by_commands.items():
        lines = [f"# {', '.join(names)}" + f", in the image {image}" * bool(image), *commands]
        if len(str(text)) >= _LENGTH_MAX:
            text.add_paragraph("The other nodes' commands are left out for their length.")
            break
        text.add_code("\n".join(lines), "sh")
    for host, line in setup.steps:
        if not _fits_in_sentence(line):
            text.add_code(f"# once, on {host}\n{line}", "sh")
    files = read_config_files(run)
    if setup.system_file:
        files = {
            f"{Path(run.system).name}, the description from which the test was run": setup.system_file
        } | files
    for name, content in files.items():
        has_room = len(str(text)) + min(len(content), _FILE_LENGTH_MAX) < _LENGTH_MAX
        with text.fold(name):
            text.add_code(content if has_room else "(left out for its length)", length_max=_FILE_LENGTH_MAX)


def _list_node_commands(node: NodeSetup) -> list[str]:
    lines = [f"# as the user {node.user}"] if node.user else []
    has_policy = node.restart not in ("", "no")
    sections = {
        "only once": node.preparations,
        f"to start it, under the restart policy {node.restart}" if has_policy else "to start it": node.starts[
            :1
        ],
        "at later starts": node.starts[1:2],
        "it is ready when this succeeds": node.ready,
        "after each start": node.after_start,
    }
    if not has_policy and sum(map(len, sections.values())) == len(node.starts[:1]):
        return lines + node.starts
    for title, commands in sections.items():
        if commands:
            lines += [f"# {title}", *commands]
    return lines
