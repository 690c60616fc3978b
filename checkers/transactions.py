"""Checks transactions by running `elle-py` or elle-cli in a subprocess.

Verifies
    that transactions on lists ("list-append") or registers ("rw-register") satisfy the consistency models,
    and that every value read was written. `checkers.elle` describes the analysis and its limits.

Does not verify
    anything if the subprocess times out, exceeds its memory limit or dies. The verdict is then unknown.

Algorithm and source
    `checkers.elle` or, with `command`, any program that has elle-cli's command line.

Complexity
    That of `checkers.elle`, plus writing the history to a file.

A large analysis cannot crash the run. Linux stops the subprocess at the memory limit, and after more than
twice the time limit in processor time, even if its parent has exited.
"""

from __future__ import annotations

import json
import operator
import pickle
import re
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.elle.transactions import NotTransactions, Workload, from_history
from splitbrain.harness.history import BrokenHistory, History, edn
from splitbrain.harness.history.json_array import write_json
from splitbrain.harness.support.import_path import build_worker_environment
from splitbrain.harness.support.kernels import dispatch
from splitbrain.harness.support.kernels.timing import COMPILATION, COMPILING_MESSAGE
from splitbrain.harness.verdict import Evidence, Verdict

EVIDENCE_MAX = 5
ANOMALIES = ("G0", "garbage-read")
"""The anomalies that are reported whatever the consistency models allow."""
POLL_SECONDS = 1.0
"""The interval in seconds at which the output of the subprocess is polled."""
COMPILE_SECONDS = 300.0
"""The extra time for a subprocess that has to compile its kernels."""
_NEXT_VALUE_KEY = "value'"  # Elle's key for the value that the second transaction wrote


@dataclass(frozen=True, slots=True)
class Transactions:
    """Checks that transactions satisfy `consistency_models`, by running Elle's analysis in a subprocess.

    By default the subprocess runs elle-py. To run another program, set `command` to a list of arguments or to
    a command line, such as `java -jar elle-cli.jar`.
    """

    workload: Workload = "list-append"
    consistency_models: Sequence[str] = ("strict-serializable",)
    command: Sequence[str] | str | None = None
    time_limit: float = 100.0
    """The time limit in seconds."""
    memory_limit: int | None = 8 << 30
    """The limit on the subprocess's data, in bytes. Use None if the command limits itself, as a JVM does."""
    initial: Any = None
    """The initial value of the registers or lists, as in elle-py's `--initial`. elle-cli supports only
    None."""

    @property
    def name(self) -> str:
        return "transactions"

    def check(self, history: History) -> Verdict:
        if not len(history.operations):
            return _build_unknown_verdict("There is nothing to judge: no client did anything.")
        if history.by_time and self.command is None:  # the exported file cannot express `by_time`
            return InProcessTransactions(self.workload, self.consistency_models, self.initial).check(history)
        with tempfile.TemporaryDirectory(prefix="splitbrain-") as folder:
            if history.has_value_column and self.command is None:
                return self._check_columns(history, Path(folder) / "transactions")
            # elle-cli recognises a JSON array by the suffix, and elle-py reads an array as fast as lines.
            file = Path(folder) / "history.json"
            write_json(history, file)
            models = ",".join(self.consistency_models)
            options = ["--model", self.workload, "--consistency-models", models, "--verbose"]
            return self._run_analysis([*self._build_command(), *options], file, history)

    def _check_columns(self, history: History, file: Path) -> Verdict:
        try:
            # `_rewrite_line_references` expects one event on each line of `file`.
            transactions = replace(from_history(history), source=str(file), line=partial(operator.add, 1))
        except (NotTransactions, BrokenHistory) as error:
            return _build_unknown_verdict(f"Not judged: {error}.")
        options = {"models": tuple(self.consistency_models), "anomalies": ANOMALIES}
        if self.initial is not INFER_INITIAL:  # its copy would be another object
            options["initial"] = self.initial
        with file.open("wb") as output:
            pickle.dump((transactions, self.workload, options), output, pickle.HIGHEST_PROTOCOL)
        command = [sys.executable, "-P", "-m", "splitbrain.checkers.elle._subprocess"]
        return self._run_analysis(command, file, history)

    def as_in_process_checker(self) -> Transactions | InProcessTransactions:
        """Return an equivalent checker that runs in the calling process, unless `command` is set.

        Use it for many short histories, which take less time to check than a subprocess takes to start.
        """
        return (
            InProcessTransactions(self.workload, self.consistency_models, self.initial)
            if self.command is None
            else self
        )

    def _build_command(self) -> list[str]:
        if self.command is None:
            command = [
                sys.executable,
                "-P",
                "-m",
                "splitbrain.checkers.elle",
                f"--anomalies={','.join(ANOMALIES)}",
            ]
            if self.initial is not INFER_INITIAL:
                command.append(f"--initial={edn.dumps(self.initial)}")
            return command
        return shlex.split(self.command) if isinstance(self.command, str) else list(self.command)

    def _run_analysis(self, command: Sequence[str], file: Path, history: History) -> Verdict:
        budget = {dispatch.BUDGET_VARIABLE: str(dispatch.get_interpreter_budget())}
        try:
            process = subprocess.Popen(
                [*command, str(file)],
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                text=True,
                env=build_worker_environment() | budget,
            )
        except OSError as error:
            return _build_unknown_verdict(f"Not judged: {self._build_command()[0]} cannot be run: {error}.")
        with process:
            self._apply_resource_limits(process.pid)
            try:
                output, errors = self._wait_for_output(process)
            except subprocess.TimeoutExpired:
                process.kill()
                return _build_unknown_verdict(
                    f"Not decided within {self.time_limit:g} s: a shorter history would be."
                )
        verdict = self._parse_verdict_from_output(output, errors, process.returncode)
        return msgspec.structs.replace(
            verdict, summary=_rewrite_line_references(verdict.summary, file, history)
        )

    def _wait_for_output(self, process: subprocess.Popen[str]) -> tuple[str, str]:
        """Wait for the subprocess, and return its stdout and stderr.

        Raises TimeoutExpired at the time limit. The limit is extended by the time for which the subprocess
        may interpret kernels, and again if it reports that it is compiling them.
        """
        budget = dispatch.get_interpreter_budget() + dispatch.UNCACHED_SECONDS * (self.command is None)
        left, compiles = self.time_limit + max(0.0, budget), False
        try:
            while True:
                patience = min(left, POLL_SECONDS)
                try:
                    return process.communicate(timeout=patience)
                except subprocess.TimeoutExpired as waiting:
                    left -= patience
                    if not compiles and COMPILING_MESSAGE.encode() in (waiting.stderr or b""):
                        compiles = True
                        left += COMPILE_SECONDS
                        COMPILATION.on_start()
                    if left <= 0:
                        raise
        finally:
            if compiles:
                COMPILATION.on_end()

    def _apply_resource_limits(self, pid: int) -> None:
        if sys.platform != "linux":
            return  # only Linux can limit another process; the timeout still applies
        import resource

        seconds = int(2 * self.time_limit + COMPILE_SECONDS) + 1
        try:
            resource.prlimit(pid, resource.RLIMIT_CPU, (seconds, seconds))
            if self.memory_limit is not None:
                resource.prlimit(pid, resource.RLIMIT_DATA, (self.memory_limit, self.memory_limit))
        except ProcessLookupError:
            pass  # it has already exited; the caller reports why

    def _parse_verdict_from_output(self, output: str, errors: str, code: int) -> Verdict:
        last = errors.strip().rpartition("\n")[2]
        try:
            # elle-cli may log to standard output before it prints the analysis.
            analysis = json.loads(output[output.index("{") :])
        except ValueError:
            why = f"ended by signal {-code}" if code < 0 else f"ended with code {code}"
            if "MemoryError" in errors:
                why = "was out of memory"
            if last.startswith("elle-py: "):
                return _build_unknown_verdict(f"Not judged: {last.removeprefix('elle-py: ')}.")
            return _build_unknown_verdict(
                f"Not judged: {self._build_command()[0]} {why}{': ' + last if last else ''}"
            )
        if "verdict" in analysis:
            return msgspec.convert(analysis["verdict"], Verdict)
        return self._convert_elle_analysis_to_verdict(analysis)

    def _convert_elle_analysis_to_verdict(self, analysis: dict[str, Any]) -> Verdict:
        """Convert an analysis in Elle's format to a verdict."""
        valid = {True: "valid", False: "invalid"}.get(analysis.get("valid?", "unknown"), "unknown")
        types = analysis.get("anomaly-types") or []
        cases = [
            (name, case)
            for name in types
            for case in (
                analysis["anomalies"].get(name) if isinstance(analysis["anomalies"].get(name), list) else []
            )
        ]
        models = ", ".join(self.consistency_models)
        found = (
            f"Not {models}: {', '.join(types)}" if valid == "invalid" else f"Not decided: {', '.join(types)}"
        )
        return msgspec.convert(
            {
                "checker": self.name,
                "valid": valid,
                "summary": f"No anomaly that {models} forbids." if valid == "valid" else f"{found}.",
                "evidence": [
                    msgspec.to_builtins(_anomaly_to_evidence(name, case))
                    for name, case in cases[:EVIDENCE_MAX]
                ],
                "details": {
                    "workload": self.workload,
                    "consistency models": list(self.consistency_models),
                    "not": analysis.get("not") or [],
                    "also not": analysis.get("also-not") or [],
                },
            },
            Verdict,
        )


@dataclass(frozen=True, slots=True)
class InProcessTransactions:
    """A variant of `Transactions` that runs in the calling process, without time or memory limits."""

    workload: Workload
    consistency_models: Sequence[str]
    initial: Any = None

    @property
    def name(self) -> str:
        return "transactions"

    def check(self, history: History) -> Verdict:
        from splitbrain.checkers.elle import analysis

        options = analysis.Options(tuple(self.consistency_models), ANOMALIES, initial=self.initial)
        try:
            return analysis.analyse(from_history(history), self.workload, options).to_verdict()
        except NotTransactions as error:
            return _build_unknown_verdict(f"Not judged: {error}.")


def _build_unknown_verdict(summary: str) -> Verdict:
    return Verdict(checker="transactions", valid="unknown", summary=summary)


def _rewrite_line_references(text: str, file: Path, history: History) -> str:
    """Replace the temporary file's name and line numbers in `text` by those of the history's source."""

    def translate_location(found: re.Match[str]) -> str:
        return f"{found[1].replace(str(file), history.source)}{history.get_line_number(int(found[2]) - 1)}"

    return re.sub(rf"({re.escape(str(file))}:|on line )(\d+)", translate_location, text)


def _anomaly_to_evidence(name: str, case: dict[str, Any]) -> Evidence:
    """Convert one of Elle's anomalies to evidence. In Elle's cycles, the first operation is repeated at the
    end."""
    cycle = case.get("cycle") or []
    ops = cycle[:-1] or [case[key] for key in ("op", "writer") if isinstance(case.get(key), dict)]
    steps = case.get("steps") or []
    details: dict[str, Any] = {"kind": name}
    if steps:
        details["cycle"] = [
            {
                "op": op["index"],
                "text": json.dumps(op.get("value")),
                "edge": step["type"],
                "why": _describe_cycle_step(step),
            }
            for op, step in zip(ops, steps, strict=True)
        ]
    summary = "; ".join(f"{one['text']} ({one['edge']}: {one['why']})" for one in details.get("cycle", []))
    return Evidence(
        kind=describe.slugify(name),
        summary=f"{name}: {summary or json.dumps(case)[:300]}",
        operations=sorted({op["index"] for op in ops if isinstance(op.get("index"), int)}),
        details=details,
    )


def _describe_cycle_step(step: dict[str, Any]) -> str:
    if step.get("key") is None:
        return str(step["type"])
    return f"key {step['key']}: {step.get('value')} before {step.get(_NEXT_VALUE_KEY)}"
