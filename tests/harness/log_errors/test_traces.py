"""The reports of real programs. programs/record.sh has written the samples, and Python runs here."""

import io
import json
import subprocess
import sys
import tracemalloc
from pathlib import Path
from unittest import mock

import pytest

from splitbrain.harness.log_errors import traces
from splitbrain.harness.log_errors.traces import find_traces

SAMPLES = Path(__file__).with_name("samples")

FINDINGS = {
    "c-address": "heap-use-after-free in apply",
    "c-assert": "assertion “index < 3” failed in commit",
    "c-free": "free(): double free detected in tcache",
    "c-thread": "race in elect",
    "c-throw": "vector::_M_range_check: __n >= this->size()",
    "c-undefined": "signed integer overflow in store.c:12",
    "erlang-boot": "exception in store.commit",
    "erlang-disk": None,
    "erlang-process": "exception in store.commit",
    "erlang-server": "exception in store.handle_cast",
    "erlang-timeout": None,
    "go-again": "index out of range in main.(*Store).apply",
    "go-http": "index out of range in main.(*Store).apply",
    "go-index": "index out of range in main.(*Store).apply",
    "go-json": "index out of range in main.(*Store).apply",
    "go-logfmt": "index out of range in main.(*Store).apply",
    "go-logger": "panic in main.(*Store).commit: commit is out of range",
    "go-nil": "nil pointer dereference in main.(*Store).apply",
    "go-race": "race in main.(*Store).grow",
    "go-signal": "SIGTRAP in main.main",
    "go-unlock": "fatal error in main.main",
    "java-assert": "AssertionError in Store.commit: commit is too high",
    "java-chained": "IndexOutOfBoundsException in Store.apply",
    "java-disk": None,
    "java-null": "NullPointerException in Store.propose",
    "node-assert": "AssertionError in Store.commit: The expression evaluated to a falsy value",
    "node-chained": "TypeError in Store.apply",
    "node-disk": None,
    "node-json": "TypeError in Store.apply",
    "node-type": "TypeError in Store.apply",
    "python-json": "KeyError in store.pay",
    "python-rich": "KeyError in store.pay",
    "ruby-logged": "NoMethodError in store.pay",
    "ruby-uncaught": "NoMethodError in store.pay",
    "rust-assert": "panic in store.rs:2: assertion `left == right` failed",
    "rust-backtrace": "panic in store.rs:1: index out of bounds: the len is but the index is",
    "rust-disk": "panic in store.rs:7: Os: No space left on device",
    "rust-index": "panic in store.rs:1: index out of bounds: the len is but the index is",
}


def list_names(text):
    traces = find_traces(io.BytesIO(text.encode()))
    return [one.to_record("n1", ["n1"]).name for one in traces if one.is_finding()]


def assert_finding_in_every_form(text, name):
    lines = text.splitlines()
    forms = [
        text,
        text + text,
        "".join(f"12:00:01.{8 + n} [error] <0.11.0> {line}\n" for n, line in enumerate(lines)),
        "".join(f"\x1b[36mdb-1  |\x1b[0m \x1b[31m{line}\x1b[0m\r\n" for line in lines),
    ]
    if "\\n" not in text and not text.startswith('{"event'):  # it is not structured yet
        forms.append(json.dumps({"level": "error", "msg": "request failed", "exception": text}))
        forms.append("".join(json.dumps({"log": line + "\n", "stream": "stderr"}) + "\n" for line in lines))
    for form in forms:
        assert set(list_names(form)) == ({name} if name else set()), form


@pytest.mark.parametrize("sample", FINDINGS)
def test_a_report_has_one_name_however_it_is_logged(sample):
    assert_finding_in_every_form((SAMPLES / f"{sample}.txt").read_text(), FINDINGS[sample])


def test_reports_that_follow_each_other_are_all_found():
    text = "".join((SAMPLES / f"{sample}.txt").read_text() for sample in FINDINGS)
    assert set(list_names(text)) == set(filter(None, FINDINGS.values()))


@pytest.mark.parametrize(
    ("body", "handler", "name"),
    [
        ("assert 0, 'timeout is negative'", "raise", "AssertionError in store.apply: timeout is negative"),
        ("__import__('os').environ['?']", "raise", "KeyError in store.apply"),
        ("__import__('json').dumps(apply)", "raise OSError('failed') from error", "TypeError in store.apply"),
        ("[][1]", "raise ExceptionGroup('tasks', [error]) from None", "IndexError in store.apply"),
        ("raise TimeoutError", "error.typo", "AttributeError in store.<module>"),
        ("raise ConnectionRefusedError", "raise RuntimeError('failed') from error", None),
        ("{}[1]", "raise TimeoutError", None),
        ("raise RuntimeError('Event loop is closed')", "raise", None),
    ],
)
def test_a_python_traceback_is_named_after_its_cause(tmp_path, body, handler, name):
    program = tmp_path / "store.py"
    program.write_text(f"def apply(): {body}\ntry: apply()\nexcept Exception as error: {handler}\n")
    done = subprocess.run([sys.executable, "-S", program], capture_output=True, text=True, check=False)
    assert_finding_in_every_form(done.stderr, name)


def test_mere_words_are_no_report():
    lines = [
        "INFO panic: none so far",
        "ignored java.lang.NullPointerException",
        "TypeError: x",
        "got signal 15",
    ]
    lines += [
        "restart on panic: yes",
        "  panic: false",
        "WARN Health Check failed: db",
        "0 assertion failures",
    ]
    assert (
        list_names("\n".join([*lines, "Traceback (most recent call last):", '{"panic":' * 5000 + "}"])) == []
    )


def test_a_large_log_with_an_endless_line_takes_little_memory():
    report = (SAMPLES / "go-index.txt").read_bytes()
    log = io.BytesIO(b"routine\n" * 500_000 + b"\xffError" * 1_000_000 + b"\n" + report)
    tracemalloc.start()
    try:
        (trace,) = find_traces(log)
        assert tracemalloc.get_traced_memory()[1] < 8 << 20
    finally:
        tracemalloc.stop()
    assert trace.to_record("n1", ()).line == 500_002


@pytest.mark.parametrize(
    ("line", "names"),
    [("Caused by: java.io.IOException: x", []), ("2026-01-01\tERROR\tpanic: x", ["panic: x"])],
)
def test_the_work_for_a_repeated_message_is_linear(line, names):
    def count_searches(lines):
        with mock.patch.object(traces, "search", wraps=traces.search) as search:
            assert list_names(f"{line}\n" * lines) == names * lines
        return search.call_count

    assert count_searches(120) < 3 * count_searches(60)
