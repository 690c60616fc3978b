"""The first screen of the reports of simulated runs, in Chromium."""

import pytest
from selenium.webdriver.support.wait import WebDriverWait

from splitbrain.harness.cli import main
from splitbrain.harness.reading import report
from tests.harness.reading.report.stories import Story
from tests.support import screenshot
from tests.support.pages import CONTRAST

pytestmark = pytest.mark.skipif(
    screenshot.find_missing_dependency() is not None, reason=str(screenshot.find_missing_dependency())
)


@pytest.fixture(scope="module")
def chromium():
    with screenshot.start_browser() as driver:
        yield driver


def open_report(chromium, store, options, exit_code=0):
    assert main(["test", "--world=sim", "--seed=1", f"--store={store}", *options.split()]) == exit_code
    screenshot.open_page(chromium, store / "latest" / "report.html", width=1366, height=900)


def texts(chromium, selector):
    script = "return [...document.querySelectorAll(arguments[0])].map((one) => one.textContent)"
    return chromium.execute_script(script, selector)


def is_on_first_screen(chromium, selector):
    box = chromium.find_element("css selector", selector).rect
    return 0 < box["y"] + box["height"] <= 900


@pytest.mark.parametrize(
    ("options", "groups"),
    [
        ("--workload=cross-dc --rate=10 --time-limit=6", ["Datacenter dc1", "Datacenter dc2"]),
        ("--workload=gossip --nodes=5 --servers=3", ["LAN pool of dc1", "LAN pool of dc2", "WAN pool"]),
    ],
    ids=["store", "gossip"],
)
@pytest.mark.nightly(keep=1)
def test_a_pass_in_two_datacenters(options, groups, chromium, tmp_path):
    open_report(chromium, tmp_path, f"--datacenters=2 --nemesis=partition {options}")
    assert is_on_first_screen(chromium, "#whole-run")
    assert [title.partition(":")[0] for title in texts(chromium, "#whole-run h3")] == groups
    assert texts(chromium, "#overview h2") == ["Promise", "Cluster", "Clients", "Faults"]
    assert texts(chromium, ".shades i") and not texts(chromium, ".fold[open]")
    assert chromium.execute_script(CONTRAST) == []

    chromium.find_element("css selector", "nav [href='#protocol']").click()
    WebDriverWait(chromium, 30).until(lambda _: texts(chromium, "#protocol tbody th"))
    for choice in ("raft", "dc2"):
        chromium.find_element("css selector", f"#protocol [value={choice}]").click()
    assert texts(chromium, "#protocol tbody th") == ["n21", "n22", "n23"]
    elections = [text for text in texts(chromium, "#protocol .story button") if "lead" in text]
    assert elections and not any("n1" in text for text in elections)

    screenshot.open_page(chromium, tmp_path / "latest" / "report.html", width=390, dark=True)
    assert chromium.execute_script("return document.documentElement.scrollWidth") <= 390
    assert chromium.execute_script(CONTRAST) == []
    assert not screenshot.read_console(chromium)


def test_a_broken_invariant_shows_its_proof(chromium, tmp_path):
    open_report(
        chromium, tmp_path, "--workload=set --nemesis=partition --bug=AcknowledgesBeforeReplication", 1
    )
    assert is_on_first_screen(chromium, ".finding") and is_on_first_screen(chromium, "#whole-run")
    assert "A leader must have every committed entry" in texts(chromium, "#explanation")[0]
    terms, ends, commits = (
        [int(cell.split()[0]) for cell in texts(chromium, f".finding .marked td:nth-child({column})")]
        for column in (3, 5, 6)
    )
    new_leader = terms.index(max(terms))
    assert ends[new_leader] < max(commits)
    assert "Leader Completeness" in texts(chromium, ".card.invalid")[0]


@pytest.mark.nightly
def test_a_failure_has_its_extent_its_proof_and_its_chart_on_a_small_screen(chromium, tmp_path):
    options = "--workload=gossip --nemesis=partition --bug=NeverRefutes"
    open_report(chromium, tmp_path, options, 1)
    screenshot.open_page(chromium, tmp_path / "latest" / "report.html", width=1280, height=800)
    assert texts(chromium, ".verdict .why")[0].startswith(
        "In the end, 5 of 5 members still saw others as failed"
    )
    box = chromium.find_element("css selector", ".proof").rect
    chart = chromium.find_element("css selector", "#whole-run").rect
    assert box["y"] < chart["y"] and chart["y"] + chart["height"] <= 800
    assert chromium.execute_script(CONTRAST) == []


def test_a_run_with_nothing_to_chart_still_shows_its_logs(chromium, synthetic, tmp_path):
    """A scripted test may fail before its first request."""
    story = Story(synthetic(10, 3, members=False), tmp_path)
    story.act(1, "stop-partition", {"cut": []})
    story.explain()
    screenshot.open_page(chromium, report.write(tmp_path))
    assert not screenshot.read_console(chromium)
