"""The page in a real browser: Debian's Chromium, headless."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from selenium.webdriver import Keys
from selenium.webdriver.support.wait import WebDriverWait

import splitbrain.harness.reading.report
from splitbrain.harness.cli import main
from splitbrain.harness.store import calls, protocol_trace
from splitbrain.harness.verdict import Evidence
from tests.support import screenshot
from tests.support.lessons import COMMANDS
from tests.support.pages import CONTRAST
from tests.support.synthetic_runs import requests

OPENED_SECONDS_MAX = 1.0
"""The issue of speed: until verdict and evidence are painted and the page is loaded."""


pytestmark = pytest.mark.skipif(
    screenshot.find_missing_dependency() is not None, reason=str(screenshot.find_missing_dependency())
)


@pytest.fixture(scope="module")
def chromium() -> Iterator[Any]:
    with screenshot.start_browser() as driver:
        yield driver


@pytest.fixture(scope="module")
def small(synthetic: Callable[..., Any], tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = synthetic(2_000).write(tmp_path_factory.mktemp("small"))
    lost = calls.Call("n2", "n1", "GET /prices/*", 12.346, 12.347, "ok", "lose-response")
    calls.write(folder, calls.CallRecord(calls=(lost,)))
    return splitbrain.harness.reading.report.write(folder)


@pytest.fixture(scope="module")
def large(synthetic: Callable[..., Any], tmp_path_factory: pytest.TempPathFactory) -> Path:
    """With a minute of protocol."""
    folder = synthetic(100_000).write(tmp_path_factory.mktemp("large"))
    protocol_trace.write(folder, requests(10_000, seconds=60), began=0.0)
    return splitbrain.harness.reading.report.write(folder)


@pytest.fixture(scope="module")
def pictured(synthetic: Callable[..., Any], tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A page whose evidence carries an order that gets stuck, and cycles of two and of three."""
    run = synthetic(600)
    at = [12.3, 12.302, 12.303, 12.309, 12.4]
    text = ["enqueue 5", "enqueue 6 ?", "enqueue 7", "dequeue -> 5", "dequeue -> 5"]
    order = {
        "kind": "linearization",
        "operations": [
            {"event": -1, "process": i, "text": text[i], "start": at[i] * 1e9,
             "finish": None if i == 1 else at[i] * 1e9 + 4e6}
            for i in range(5)
        ],
        "order": [0, 2, 3], "states": ["[]", "[5]", "[5, 7]", "[7]"], "stuck": 4,
        "why": "5 was enqueued once and dequeued twice.",
    }  # fmt: skip
    steps = [
        {"op": i, "text": f"process {i} read x{i} = 4, wrote x{i + 1} = 5", "edge": edge,
         "why": f"one read x{i} = 4 before the other wrote x{i} = 5"}
        for i, edge in enumerate(("rw", "realtime", "wr"))
    ]  # fmt: skip
    run.results.verdicts[0].evidence += [
        Evidence(summary="Duplicate delivery.", details={"picture": order}),
        Evidence(summary="G-single: two transactions.", details={"cycle": steps[:2]}),
        Evidence(summary="G2: three transactions.", details={"cycle": steps}),
    ]
    return splitbrain.harness.reading.report.write(run.write(tmp_path_factory.mktemp("pictured")))


def bars(chromium: Any, name: str) -> list[dict[str, Any]]:
    """What one layer of a chart shows: its columns' lengths and first words."""
    found: list[dict[str, Any]] = chromium.execute_script(
        "return [...report.plots.get(arguments[0].split('-')[0]).renderers]"
        ".filter((one) => one.data_source?.name === arguments[0])"
        ".map((one) => one.data_source.data.what)"
        ".map((what) => ({count: what.length, what: [...what].slice(0, 50)}))",
        name,
    )
    return found


def settled(chromium: Any) -> None:
    """Wait until a change of the range has been drawn."""
    chromium.execute_async_script(
        "requestAnimationFrame(() => requestAnimationFrame(() => requestAnimationFrame(arguments[0])))"
    )


@pytest.mark.alone
def test_a_hundred_thousand_operations_open_in_a_second(
    chromium: Any, large: Path, record_testsuite_property: Callable[[str, object], None]
) -> None:
    opened, drawn = [], []
    for _ in range(5):  # the first that is quick enough counts: in the others somebody else had the cores
        screenshot.open_page(chromium, large)
        times = chromium.execute_script(
            "return [performance.getEntriesByType('navigation')[0].loadEventEnd,"
            "performance.getEntriesByName('first-contentful-paint')[0].startTime,"
            "performance.getEntriesByName('drawn')[0].startTime]"
        )
        opened.append(max(times[:2]) / 1e3)
        drawn.append(times[2] / 1e3)
        if min(opened) < OPENED_SECONDS_MAX:
            break
    figures = {
        "opened_seconds": min(opened),
        "drawn_seconds": min(drawn),
        "page_bytes": large.stat().st_size,
    }
    for name, value in figures.items():
        record_testsuite_property(name, value)
        print(f"{name}: {value:,.3f}" if isinstance(value, float) else f"{name}: {value:,}")
    assert figures["opened_seconds"] < OPENED_SECONDS_MAX
    assert figures["opened_seconds"] < figures["drawn_seconds"], "the verdict must not wait for the charts"


def test_what_the_browser_says_of_its_own_pages_is_not_the_reports() -> None:
    own = {"message": "chrome://new-tab-page-third-party/ - Slow network is detected."}
    of_the_report = {"message": "file:///report.html 1:2 Uncaught TypeError"}
    driver: Any = SimpleNamespace(get_log=lambda kind: [own, of_the_report])
    assert screenshot.read_console(driver) == [of_the_report]


@pytest.mark.parametrize(("width", "dark"), [(1440, False), (390, True)], ids=["wide-light", "narrow-dark"])
@pytest.mark.nightly(keep=1)
def test_nothing_is_requested_complained_of_or_wider_than_the_window(
    chromium: Any, small: Path, width: int, dark: bool
) -> None:
    screenshot.read_requested_urls(chromium)
    screenshot.open_page(chromium, small, width=width, dark=dark)
    chromium.execute_script("document.querySelectorAll('details').forEach((one) => { one.open = true; })")
    settled(chromium)
    assert screenshot.read_console(chromium) == []
    asked = [
        address for address in screenshot.read_requested_urls(chromium) if not address.startswith("data:")
    ]
    assert asked == [small.resolve().as_uri()]
    assert chromium.execute_script("return document.documentElement.scrollWidth") <= width
    assert chromium.execute_script(CONTRAST) == []


@pytest.mark.parametrize("dark", [False, True], ids=["light", "dark"])
@pytest.mark.parametrize("width", [1440, 390], ids=["wide", "narrow"])
@pytest.mark.nightly(keep=1)
def test_pictures_of_evidence_tell_what_is_pointed_at(
    chromium: Any, pictured: Path, width: int, dark: bool
) -> None:
    from selenium.webdriver import ActionChains
    from selenium.webdriver.common.keys import Keys

    screenshot.open_page(chromium, pictured, width=width, dark=dark)
    chromium.execute_script(
        "for (const fold of document.querySelectorAll('details:has(.note)')) fold.open = true"
    )
    assert screenshot.read_console(chromium) == []
    assert chromium.execute_script("return document.documentElement.scrollWidth") <= width
    assert chromium.execute_script(CONTRAST) == []
    notes = chromium.find_elements("css selector", ".note")
    assert [note.text.split(".")[0] for note in notes[1:]] == [
        "Point at an arrow to read why it is there"
    ] * 2
    assert "It fits nowhere in the order. The state is [7] after the last step." in notes[0].text
    bar = chromium.find_element("css selector", ".bar.ok[data-note]")
    chromium.execute_script("arguments[0].scrollIntoView({block: 'center', inline: 'center'})", bar)
    ActionChains(chromium).move_to_element(bar.find_element("css selector", "text")).perform()
    assert notes[0].text.endswith("Step 1 of 3, after which the state is [5].")
    chromium.execute_cdp_cmd("Input.dispatchMouseEvent", {"type": "mouseMoved", "x": 1, "y": 1})
    stuck = chromium.find_element("css selector", ".bar.stuck")
    assert stuck.get_attribute("tabindex") == "0"
    stuck.send_keys(Keys.ARROW_LEFT)
    assert "dequeue -> 5" in notes[0].text
    assert notes[0].text.endswith("Step 3 of 3, after which the state is [7].")
    box = chromium.find_element("css selector", ".box[tabindex='0']")
    box.send_keys(Keys.ARROW_RIGHT)
    assert notes[1].text.startswith("T1 is before T2 (rw): one read x0 = 4")
    texts = (
        "return [...document.querySelectorAll('.picture text, .picture tspan')].filter((one) => "
        "one.getBBox().x + one.getBBox().width > one.ownerSVGElement.width.baseVal.value + 1).length"
    )
    assert chromium.execute_script(texts) == 0


def test_a_wide_picture_opens_at_the_wrong_operation(chromium: Any, small: Path) -> None:
    screenshot.open_page(chromium, small, width=390)
    assert chromium.execute_script(
        "const bar = document.querySelector('.evidence .culprit'), picture = bar.closest('.picture');"
        "const inner = bar.getBoundingClientRect(), outer = picture.getBoundingClientRect();"
        "return picture.scrollLeft > 0 && outer.left <= inner.left && inner.right <= outer.right + 1"
    )
    assert chromium.execute_script(
        "const picture = document.querySelector('.evidence .culprit').closest('.picture');"
        "const label = picture.querySelector('text.row').getBoundingClientRect();"
        "return Math.abs(label.left - picture.getBoundingClientRect().left) < 5"
    ), "the row labels stay in view"


def test_the_charts_follow_dark_and_light(chromium: Any, small: Path) -> None:
    def colours() -> tuple[float, str, str]:
        background, label, bar = chromium.execute_script(
            "const plot = report.plots.get('timeline');"
            "return [getComputedStyle(document.body).backgroundColor, plot.left[0].major_label_text_color,"
            "plot.renderers.find((one) => one.data_source?.name === 'timeline-ok').glyph.fill_color.value]"
        )
        return sum(map(int, background[4:-1].split(","))) / 3, label, bar

    screenshot.open_page(chromium, small, dark=True)
    dark = colours()
    chromium.execute_cdp_cmd(
        "Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": "light"}]}
    )
    settled(chromium)
    light = colours()
    assert dark[0] < 40
    assert light[0] > 240
    assert dark[1] != light[1]
    assert dark[2] != light[2]


def test_every_chart_is_drawn(chromium: Any, small: Path) -> None:
    screenshot.open_page(chromium, small)
    names = chromium.execute_script("return [...report.plots.keys()]")
    assert names == ["faults", "timeline", "latency", "quantiles", "rate", "membership"]
    heights = chromium.execute_script(
        "return [...document.querySelectorAll('[data-chart]')].map((one) => one.clientHeight)"
    )
    assert min(heights) > 50


def test_offending_operations_are_marked_at_every_zoom(chromium: Any, large: Path) -> None:
    screenshot.open_page(chromium, large)
    for _ in range(2):
        (marked,) = bars(chromium, "timeline-offence")
        assert sorted(marked["what"]) == ["read 6 · key k9", "write 6 · key k9", "write 7 · key k9"]
        (flags,) = bars(chromium, "timeline-flag")
        assert flags["count"] == 3
        chromium.execute_script("report.span.setv({start: 9, end: 12.5})")
        settled(chromium)


def test_zoomed_out_bars_are_merged_and_zoomed_in_each_operation_is_itself(
    chromium: Any, large: Path
) -> None:
    screenshot.open_page(chromium, large)
    (out,) = bars(chromium, "timeline-ok")
    assert any("operations" in what for what in out["what"])
    assert out["count"] < 20_000
    chromium.execute_script("report.span.setv({start: 30, end: 30.05})")
    settled(chromium)
    (inside,) = bars(chromium, "timeline-ok")
    assert 50 < inside["count"] < 300
    assert not any("operations" in what for what in inside["what"])


def test_evidence_leads_to_its_place_in_the_timeline(chromium: Any, small: Path) -> None:
    screenshot.open_page(chromium, small)
    chromium.execute_script("document.querySelector('.evidence .jump').click()")
    settled(chromium)
    start, end = chromium.execute_script("return [report.span.start, report.span.end]")
    assert 8 < start < 9.1
    assert 12.351 < end < 13
    shown = chromium.execute_script("return document.querySelector('#shown').textContent")
    assert shown == f"{start:.3f} s to {end:.3f} s"


def test_the_keyboard_zooms_and_the_focus_is_seen(chromium: Any, small: Path) -> None:
    from selenium.webdriver.common.keys import Keys

    screenshot.open_page(chromium, small)
    chart = chromium.find_element("css selector", "[data-chart=timeline]")
    whole = chromium.execute_script("return report.span.end - report.span.start")
    chart.send_keys("+")
    chart.send_keys("+")
    zoomed, start = chromium.execute_script("return [report.span.end - report.span.start, report.span.start]")
    assert zoomed == pytest.approx(whole / 4)
    assert chromium.execute_script("return getComputedStyle(document.activeElement).outlineStyle") == "solid"
    chart.send_keys(Keys.ARROW_RIGHT)
    assert chromium.execute_script("return report.span.start") > start
    chart.send_keys("0")
    assert chromium.execute_script("return report.span.end - report.span.start") == pytest.approx(whole)


def test_a_drag_across_a_chart_zooms_all_of_them(chromium: Any, small: Path) -> None:
    from selenium.webdriver import ActionChains

    screenshot.open_page(chromium, small)
    chart = chromium.find_element("css selector", "[data-chart=rate]")
    chromium.execute_script("arguments[0].scrollIntoView({block: 'center'})", chart)
    drag = ActionChains(chromium).move_to_element(chart).click_and_hold().move_by_offset(100, 0).release()
    drag.perform()
    settled(chromium)
    start, end = chromium.execute_script("return [report.span.start, report.span.end]")
    assert 2 < end - start < 10
    ActionChains(chromium).double_click(chart).perform()
    settled(chromium)
    assert chromium.execute_script("return report.span.end - report.span.start") > 59


def test_the_wheel_scrolls_the_page_and_with_ctrl_it_zooms(chromium: Any, small: Path) -> None:
    screenshot.open_page(chromium, small)
    chart = chromium.find_element("css selector", "[data-chart=rate]")
    chromium.execute_script("arguments[0].scrollIntoView({block: 'center'})", chart)
    place = chromium.execute_script(
        "const box = arguments[0].getBoundingClientRect(); return [box.x + 600, box.y + 60]", chart
    )

    def wheel(modifiers: int) -> tuple[float, float]:
        event = {"type": "mouseWheel", "x": place[0], "y": place[1], "deltaX": 0, "deltaY": -120}
        chromium.execute_cdp_cmd("Input.dispatchMouseEvent", {**event, "modifiers": modifiers})
        settled(chromium)
        width, top = chromium.execute_script("return [report.span.end - report.span.start, scrollY]")
        return float(width), float(top)

    before = chromium.execute_script("return scrollY")
    whole, scrolled = wheel(0)
    assert whole > 59
    assert scrolled < before
    ctrl = 2
    assert wheel(ctrl)[0] < whole


def test_logs_are_filtered_and_lead_to_their_moment(chromium: Any, small: Path) -> None:
    screenshot.open_page(chromium, small)
    log = chromium.find_element("css selector", "details.log")
    log.find_element("css selector", "summary").click()
    lines = (
        "return [...document.querySelectorAll('details.log[open] .lines div')].map((one) => one.textContent)"
    )
    settled(chromium)
    assert len(chromium.execute_script(lines)) == 240
    chromium.find_element("css selector", "#text").send_keys("ELECTION")
    shown = chromium.execute_script(lines)
    assert shown
    assert all("starting election" in line for line in shown)
    assert chromium.find_element("css selector", "#matches").text.endswith(" of 1,200 lines")
    mark = chromium.find_element("css selector", ".lines button")
    at = float(mark.text.split()[0])
    mark.click()
    settled(chromium)
    start, end = chromium.execute_script("return [report.span.start, report.span.end]")
    assert start < at < end < start + 2


def test_all_logs_share_a_timeline_that_opens_at_the_first_wrong_event(chromium: Any, small: Path) -> None:
    screenshot.open_page(chromium, small)
    rows = (
        "return [...document.querySelectorAll('#merged .rows div')].map((one) => one.innerText.split('\\n'))"
    )
    shown = chromium.execute_script(rows)
    times = [float(row[0].split()[0]) for row in shown]
    assert times == sorted(times)
    assert {"n1", "n5", "Begins: partition of n1 n2 from n3 n4 n5"} <= {row[1] for row in shown}
    assert chromium.execute_script(
        "const box = document.querySelector('#merged .rows'), top = box.querySelector('.wrong').offsetTop;"
        "return box.scrollTop > 0 && box.scrollTop < top && top < box.scrollTop + box.clientHeight"
    )
    chromium.find_element("css selector", "#merged .more:last-child").click()
    assert len(chromium.execute_script(rows)) > len(shown)
    chromium.execute_script("view.change({node: ['n2', 'n3', 'n4', 'n5']})")
    chromium.find_element("css selector", "#text").send_keys("election")
    shown = chromium.execute_script(rows)
    lines = [row for row in shown if len(row) == 3]
    assert {row[1] for row in lines} == {"n2", "n3", "n4", "n5"}
    assert all("election" in row[2] for row in lines)
    assert any(row[1].startswith("First wrong event") for row in shown)


def test_hostile_text_stays_text(chromium: Any, synthetic: Callable[..., Any], tmp_path: Path) -> None:
    attack = "</script><script>window.broken = 1</script><img src=x onerror='window.broken = 1'>"
    run = synthetic(300)
    run.results.summary = run.results.verdicts[0].evidence[0].summary = attack
    for event in run.events:
        if event["f"] == "write":
            event["value"] = attack
    run.logs["n1"] = f"2026-11-24T10:00:15+01:00 [ERROR] {attack}\n"
    screenshot.open_page(chromium, splitbrain.harness.reading.report.write(run.write(tmp_path)))
    chromium.execute_script("document.querySelectorAll('details').forEach((one) => { one.open = true; })")
    settled(chromium)
    assert attack in chromium.find_element("css selector", ".lines").text
    assert attack in chromium.find_element("css selector", "#merged .rows").text
    assert chromium.execute_script("return window.broken") is None
    assert chromium.find_elements("css selector", "img") == []
    assert screenshot.read_console(chromium) == []


@pytest.mark.parametrize("case", ["empty", "no operations", "no faults", "sixty nodes"])
def test_unusual_runs_draw_what_they_have(
    chromium: Any, synthetic: Callable[..., Any], tmp_path: Path, case: str
) -> None:
    run = synthetic(600, 60 if case == "sixty nodes" else 5, faults=case != "no faults")
    if case == "empty":
        run = None
    elif case == "no operations":
        run.events.clear()
    if run is not None:
        run.write(tmp_path)
    screenshot.open_page(chromium, splitbrain.harness.reading.report.write(tmp_path), width=390)
    assert screenshot.read_console(chromium) == []
    assert chromium.execute_script("return document.documentElement.scrollWidth") <= 390


@pytest.mark.nightly
def test_the_picture_of_a_page_is_made_by_one_command(small: Path, tmp_path: Path) -> None:
    out = tmp_path / "out.png"
    assert screenshot.main([str(small.parent), str(out), "--width=800", "--height=600", "--dark"]) == 0
    assert out.read_bytes()[:8] == b"\x89PNG\r\n\x1a\n"


def texts(chromium: Any, selector: str) -> list[str]:
    return [one.text for one in chromium.find_elements("css selector", f"#protocol {selector}")]


def test_figure_8_is_told_on_a_narrow_screen_and_by_keyboard(chromium: Any, tmp_path: Path) -> None:
    found = Path(__file__).parents[3] / "support" / "mutants" / "found" / "CommitsOldTermsByCounting.json"
    main(["replay", str(found), f"--store={tmp_path}"])
    screenshot.open_page(chromium, tmp_path / "latest" / "report.html", width=390, dark=True)
    story = texts(chromium, ".story button")
    assert any("of the earlier term" in one for one in story) and "the promise is broken" in story
    last = texts(chromium, "output")
    assert "A leader must have every committed entry" in last[0] and "The mistake: in term 5, n2" in last[0]
    assert texts(chromium, ".conflict") == ["12", "4", "2", "2"]
    assert chromium.execute_script(
        "const box = (part) => document.querySelector(`#protocol ${part}`).getBoundingClientRect();"
        "return box('table').bottom - box('h2').top <= innerHeight"
    )
    chromium.find_element("css selector", "#protocol .story [aria-current]").send_keys(Keys.LEFT)
    assert not texts(chromium, ".story [aria-current]") and texts(chromium, "output") != last
    last = texts(chromium, "output")
    chromium.find_element("css selector", "#protocol [type=range]").send_keys(Keys.HOME)
    assert texts(chromium, "output") != last
    assert chromium.execute_script("return document.documentElement.scrollWidth <= innerWidth")
    assert not screenshot.read_console(chromium)


@pytest.mark.parametrize(
    ("number", "without", "event", "caption"),
    [
        (1, "", "split vote in term 5", "each votes for itself"),
        (4, "", "the promise is broken", "n3 to n1: “You have my vote in term 3.”"),
        (5, "", "n1 calls n3 failed", "It sent other messages, but no refutation."),
        (5, "--bug=NeverRefutes", "n3 refutes", "n3 is alive (incarnation 2)"),
    ],
    ids=["a split vote", "a vote given twice", "a missing refutation", "a refutation"],
)
@pytest.mark.nightly(keep=1)
def test_a_lesson_opens_at_its_point(
    number: int, without: str, event: str, caption: str, chromium: Any, tmp_path: Path
) -> None:
    main([*(word for word in COMMANDS[number].split() if word != without), f"--store={tmp_path}"])
    screenshot.open_page(chromium, tmp_path / "latest" / "report.html")
    chromium.find_element("link text", "What the nodes did").click()
    WebDriverWait(chromium, 30).until(lambda _: texts(chromium, ".story button"))
    assert texts(chromium, ".story [aria-current]") == [event]
    assert caption in texts(chromium, "output")[0]
    assert not screenshot.read_console(chromium)


def test_a_node_that_stands_twice_in_a_term_is_not_its_own_rival(
    chromium: Any, synthetic: Callable[..., Any], tmp_path: Path
) -> None:
    folder = synthetic(300).write(tmp_path)
    changes = [("n2", "candidate", 3), ("n2", "follower", 0), ("n2", "candidate", 3), ("n1", "candidate", 3)]
    steps = [
        {"node": node, "at": 12 + i / 10, "role": role, "term": term}
        for i, (node, role, term) in enumerate(changes)
    ]
    protocol_trace.write(folder, steps, began=0.0)
    screenshot.open_page(chromium, splitbrain.harness.reading.report.write(folder))
    assert [one for one in texts(chromium, ".story button") if "term 3" in one] == [
        "n2 wants to lead term 3 again",
        "n2 and n1 both stand for election in term 3",
    ]


def test_a_filter_keeps_the_matching_messages_and_their_replies(
    chromium: Any, synthetic: Callable[..., Any], tmp_path: Path
) -> None:
    folder = synthetic(600).write(tmp_path)
    protocol_trace.write(folder, requests(20, seconds=10), began=0.0)
    screenshot.open_page(chromium, splitbrain.harness.reading.report.write(folder))
    search = chromium.find_element("css selector", "#protocol [type=search]")
    for words, shown in (
        ("key=1", ["read key=1 #1", "read_ok value=7 re #1"]),
        ("(", []),
        ("lost", ["read_ok value=7 re #0 (lost)"]),
    ):
        search.clear()
        search.send_keys(words)
        assert texts(chromium, "td.says") == shown
    assert not screenshot.read_console(chromium)
