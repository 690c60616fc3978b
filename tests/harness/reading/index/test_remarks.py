"""Allowed anomalies, findings and untested promises on a night's pages."""

from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.reading import index, report
from splitbrain.harness.reading.index.night_summary import format_night_summary
from splitbrain.harness.reading.index.nights import read_store
from splitbrain.harness.reading.index.remarks import list_remarks
from splitbrain.harness.reading.index.view import build_night_view
from splitbrain.harness.records.availability import AvailabilityPromise
from splitbrain.harness.records.options import Roles
from splitbrain.harness.verdict import FINDINGS, UNTESTED


def test_an_allowed_run_is_no_kept_promise_and_its_remarks_are_shown_once(nights):
    for minute in (1, 2):
        run = nights.run(("set", "none", ""), "1.0", minute)
        results = store.read_results(run)
        details = {FINDINGS: {"Loss": f"A stop lost <i>{minute}"}, UNTESTED: [f"Durability of {minute} s"]}
        results.outcome, results.verdicts = "allowed", [replace(results.verdicts[0], details=details)]
        store.write_results(run, results)
    page = index.update(nights.root).read_text()
    terminal = "\n".join(format_night_summary(build_night_view(read_store(nights.root)), lambda _: []))
    for text in (page, terminal, (nights.root / "summary.md").read_text()):
        assert "2 runs had allowed anomalies" in text and "promises were kept" not in text
        assert text.count("Finding in 2 runs") == text.count("Not tested in 2 runs") == 1
    assert f"  run:    {run.parent}/" in terminal
    assert "A stop lost &lt;i&gt;1" in page and "A stop lost &lt;i&gt;2" in report.write(run).read_text()
    assert [remark.label for remark in list_remarks(run.parent, [run.name], [run.name])] == ["Finding"]


def test_the_table_of_promises_has_that_of_availability(nights):
    run = nights.run(("set", "none", ""), "1.0", 1)
    roles = Roles(available=AvailabilityPromise(["cache"], 10))
    store.write(run / "test.json", replace(store.read_test_record(run), roles=roles))
    for file in (index.update(nights.root), nights.root / "summary.md"):
        assert "Without cache, the rest serves within 10 s." in file.read_text()
