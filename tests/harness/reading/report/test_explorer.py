"""The list of operations, and the view that it shares with the charts, the totals and the logs, in Chromium.

What a page should show is derived here again, from the run's events.
"""

import re
from collections import Counter
from urllib.parse import parse_qs

import pytest
from selenium.webdriver import ActionChains
from selenium.webdriver.support.wait import WebDriverWait

from splitbrain.checkers.performance import Performance
from splitbrain.checkers.set_full import SetFull
from splitbrain.harness.history import History
from splitbrain.harness.reading import report
from splitbrain.harness.reading.report.formatting import format_duration
from splitbrain.harness.store import samples
from splitbrain.harness.verdict import Evidence, Verdict
from tests.support import screenshot
from tests.support.pages import CONTRAST
from tests.support.synthetic_runs import SyntheticRun

pytestmark = pytest.mark.skipif(
    screenshot.find_missing_dependency() is not None, reason=str(screenshot.find_missing_dependency())
)
LAYERS = ("ok", "fail", "info", "offence")


def make_run():
    """Return a run with a stale read, a cycle, a wrong view of a member, and overlaps within one thread."""
    run = SyntheticRun(400)
    for number, (at, until, outcome) in enumerate([(9, 14, "fail"), (10, 21, "ok"), (11, 16, "info")]):
        more = {"node": "n1", "key": "slow", "value": 9000 + number}
        run.add(at, "invoke", 5000 + 10 * number, "write", **more)
        run.add(until, outcome, 5000 + 10 * number, "write", **more)
    for at, steps in ((20, [["append", "x", 1], ["r", "k9", []]]), (21, [["r", "x", []]])):
        run.add(at, "invoke", 7000, "txn", node="n3", value=steps)
        run.add(at + 0.1, "ok", 7000, "txn", node="n3", value=steps)
    ops = run.ops()
    ends = [op.index for op in ops if (op.f, op.type) == ("txn", "ok")]
    order = [
        {"event": op.index, "process": op.process, "text": op.f, "start": op.time, "finish": op.time + 1}
        for op in ops
        if (op.key, op.type) == ("k9", "invoke")
    ]
    view = next(op.index for op in ops if (op.f, op.type, op.node) == ("members", "ok", "n2"))
    cycle = [{"op": event, "text": "a transaction", "edge": "rw"} for event in ends]
    evidence = [
        Evidence(summary="A cycle.", operations=ends, details={"cycle": cycle}),
        Evidence(
            summary="No order.", details={"picture": {"operations": order, "order": [0, 1], "stuck": 2}}
        ),
        Evidence(summary="A wrong view.", operations=[view], details={"target": "n4"}),
    ]
    run.results.verdicts.append(Verdict(checker="other", valid="invalid", summary="More.", evidence=evidence))
    return run


def pair_events(run):
    """Return each operation's invocation and completion, in the order of invocation."""
    pairs, pending = [], {}
    for op in run.ops():
        if op.type == "invoke":
            pairs.append(pending.setdefault(op.process, [op]))
        elif op.process != "nemesis":
            pending.pop(op.process).append(op)
    return pairs


@pytest.fixture(scope="module")
def chromium():
    with screenshot.start_browser() as driver:
        yield driver


@pytest.fixture(scope="module")
def pairs():
    return pair_events(make_run())


@pytest.fixture(scope="module")
def path(tmp_path_factory):
    return report.write(make_run().write(tmp_path_factory.mktemp("explored")))


@pytest.fixture
def page(chromium, path):
    """The report with an empty view. It is loaded again only after a test that left it."""
    if chromium.current_url.partition("#")[0] != path.as_uri():
        screenshot.open_page(chromium, path, width=1280)
    go_to(chromium, "#operations")
    yield chromium
    assert screenshot.read_console(chromium) == []


def go_to(page, address):
    page.execute_script("view.change({}); location.hash = '#main'; location.hash = arguments[0]", address)


def find(page, selector):
    return page.find_element("css selector", selector)


def click(page, element):
    page.execute_script("arguments[0].scrollIntoView({block: 'center', inline: 'center'})", element)
    ActionChains(page, duration=0).click(element).perform()


def wait_until(page, condition):
    WebDriverWait(page, 30, 0.02).until(lambda _: condition())


def read_view(page):
    return parse_qs(page.current_url.partition("?")[2])


def read_cells(page, rows):
    script = "return all(arguments[0]).map((row) => [...row.children].map((cell) => cell.textContent))"
    return [[cell.replace("\xa0", " ") for cell in row] for row in page.execute_script(script, rows)]


def read_source(page, name):
    """Return the rows that a layer of a chart draws, such as "timeline-ok"."""
    columns = page.execute_script(
        "return report.plots.get(arguments[0].split('-')[0]).renderers"
        ".find((one) => one.data_source.name === arguments[0]).data_source.data",
        name,
    )
    return [dict(zip(columns, row, strict=True)) for row in zip(*columns.values(), strict=True)]


def read_listed(page):
    """Return the places of the operations on all pages of the list."""
    places = []
    while True:
        places += page.execute_script("return all('#list [data-op]').map((row) => Number(row.dataset.op))")
        if not (later := find(page, "[data-turn='1']")).is_enabled():
            return places
        click(page, later)


def is_in_window(page, selector):
    top = "return $(arguments[0]).getBoundingClientRect().top / innerHeight"
    return -0.01 < page.execute_script(top, selector) < 1


def click_chart(page, name, x, y):
    left, top = page.execute_script(
        "const [name, x, y] = arguments, place = $(`[data-chart=${name}]`);"
        "place.scrollIntoView({block: 'center'});"
        "const {frame} = Bokeh.index.find_one(report.plots.get(name)), box = place.getBoundingClientRect();"
        "return [box.x + frame.x_scale.compute(x), box.y + frame.y_scale.compute(y)]",
        *(name, x, y),
    )
    before, actions = page.current_url, ActionChains(page, duration=0)
    actions.w3c_actions.pointer_action.move_to_location(round(left), round(top)).click()
    actions.perform()
    wait_until(page, lambda: page.current_url != before)


def set_filter(page, name, value):
    if name in ("process", "key"):
        find(page, f"[name={name}]").send_keys(value)
        wait_until(page, lambda: read_view(page).get(name) == [value])
    else:
        if not (box := find(page, f"[name={name}][value={value}]")).is_displayed():
            find(page, f"[data-name={name}] summary").click()
        box.click()


@pytest.mark.parametrize(
    ("filters", "passes"),
    [
        ("node=n2", lambda begun, ended: begun.node == "n2"),
        ("process=4", lambda begun, ended: begun.process == 4),
        ("key=k9", lambda begun, ended: begun.key == "k9" or (begun.f == "txn" and len(begun.value) == 2)),
        ("f=cas", lambda begun, ended: begun.f == "cas"),
        ("outcome=info", lambda begun, ended: ended.type == "info"),
        (
            "node=n1 node=n3 f=write outcome=fail",
            lambda begun, ended: begun.node in ("n1", "n3") and (begun.f, ended.type) == ("write", "fail"),
        ),
    ],
    ids=["node", "process", "key", "function", "outcome", "several"],
)
def test_a_filter_applies_to_the_list_the_totals_and_the_charts(page, pairs, filters, passes):
    for one in filters.split():
        set_filter(page, *one.split("="))
    expected = [place for place, pair in enumerate(pairs) if passes(*pair)]
    outcomes = Counter(pairs[place][1].type for place in expected)
    assert expected and read_listed(page) == expected
    counts = [len(expected), outcomes["ok"], outcomes["fail"], outcomes["info"], 0]
    assert read_cells(page, "#totals tbody tr")[-1][1:6] == [*map(str, counts)]
    assert sum(len(read_source(page, f"latency-{layer}")) for layer in LAYERS) == len(expected)
    bars = [bar["what"] for layer in LAYERS for bar in read_source(page, f"timeline-{layer}")]
    assert sum(int(what.split()[0]) if what.endswith(" operations") else 1 for what in bars) == len(expected)
    for outcome in LAYERS[:3]:
        steps = read_source(page, f"rate-{outcome}")
        area = sum(
            (end["x"] - start["x"]) * end["y"] for start, end in zip(steps[::2], steps[1::2], strict=True)
        )
        assert round(area) == outcomes[outcome]
    took = [
        (ended.time - begun.time) / 1e9
        for begun, ended in pairs
        if passes(begun, ended) and ended.type == "ok"
    ]
    drawn = [point["y"] for point in read_source(page, "quantiles-max") if point["y"]]
    assert max(drawn, default=0) == pytest.approx(max(took, default=0), abs=2e-6)
    find(page, "#clear").click()
    assert find(page, "#listed").text.startswith(f"{len(pairs):,} of {len(pairs):,} operations")


def test_a_chart_follows_a_filter_once_it_is_scrolled_to(page):
    page.execute_script("window.points = report.plots.get('latency').renderers.map((one) => one.data_source)")
    go_to(page, "#about?key=slow")
    page.execute_script("$('[data-chart=latency]').scrollIntoView()")
    count = "return points.filter((one) => one.name === 'latency-ok')[0].get_length()"
    wait_until(page, lambda: page.execute_script(count) == 1)


def test_the_totals_have_the_quantiles_of_the_verdict(page):
    judged = Performance().check(History(make_run().ops())).details["latency ms"].values()
    shown = read_cells(page, "#totals tbody tr")[-1][6:]
    assert shown == [format_duration(ms / 1000) for ms in judged]


def test_the_logs_count_the_lines_that_they_show(page):
    set_filter(page, "node", "n5")
    find(page, "#text").send_keys("election")
    expected = make_run().logs["n5"].count("election")
    lines = [row for row in read_cells(page, "#merged .rows div") if row[1]]
    assert [row[1] for row in lines] == ["n5"] * expected
    assert find(page, "#matches").text == f"{expected} of 1,200 lines"
    assert [one.text.split()[0] for one in page.find_elements("css selector", ".log:not([hidden])")] == ["n5"]
    go_to(page, "#logs?node=n5&from=10.1&to=12.1")
    assert find(page, "#matches").text == "8 of 1,200 lines"
    assert len([row for row in read_cells(page, "#merged .rows div") if row[1]]) == 8
    observers = (
        "return report.plots.get('membership').renderers.flatMap((one) => one.data_source.data.node ?? [])"
    )
    assert set(page.execute_script(observers)) == {"n5"}


@pytest.mark.parametrize("where", ["table", "overview", "chart"])
def test_a_click_on_a_fault_shows_its_time_everywhere(page, pairs, where):
    if where == "chart":
        click_chart(page, "faults", 12, 0)
    else:
        click(page, find(page, ".faults button" if where == "table" else "#whole-run [data-start]"))
        assert is_in_window(page, "#operations")
    assert read_view(page) == {"from": ["8.02"], "to": ["18"]}
    assert find(page, "#shown").text == "8.020 s to 18.000 s"
    assert find(page, ".faults .selected th").text == "1" and find(page, "#whole-run .selected")
    ends = [ended for begun, ended in pairs if 8.02e9 <= round(begun.time, -3) < 18e9]
    outcomes = Counter(ended.type if ended.time <= 18e9 else "later" for ended in ends)
    counts = [len(ends), *(outcomes[name] for name in ("ok", "fail", "info", "later"))]
    assert outcomes["later"] and read_cells(page, "#totals tbody tr")[-1][1:6] == [*map(str, counts)]


def test_the_totals_repeat_a_count_of_the_table_of_faults(page):
    [cells] = [row for row in read_cells(page, ".faults tbody:nth-of-type(2) tr") if "n1" in " ".join(row)]
    click(page, find(page, ".faults tbody:nth-of-type(2) button"))
    for node in ("n1", "n2", "n4", "n5"):
        set_filter(page, "node", node)
    began, succeeded = read_cells(page, "#totals tbody tr")[-1][1:3]
    assert f"{succeeded} of {began}" in cells


def test_the_charts_of_nodes_follow_the_filter_of_nodes(chromium, tmp_path):
    run = SyntheticRun(10, members=False)
    for at, offsets in enumerate([{"n1": 3.0}, {"n2": -1.0}, {"n1": 2.0, "n2": 0.5}]):
        run.add(at, "info", "nemesis", "check-offsets")
        run.add(at + 0.1, "info", "nemesis", "check-offsets", value={"offsets": offsets})
        for process, node in enumerate(("n1", "n2"), 100):
            run.add(at, "invoke", process, "nearest", node=node, key="shop")
            run.add(at + 0.1, "ok", process, "nearest", node=node, key="shop", value=["dc1", []])
    used = [samples.Sample(at, at + 1, 7, 0.5, 0, 3, 9, 0) for at in range(3)]
    samples.write(run.write(tmp_path), samples.SampleRecord(nodes={"n1": used, "n2": used}))
    screenshot.open_page(chromium, report.write(tmp_path))
    script = (
        "return report.plots.get(arguments[0]).renderers.flatMap((one) => one.data_source.data.node ?? [])"
    )
    for address, nodes in (("#clocks?node=n2", {"n2"}), ("#clocks", {"n1", "n2"})):
        go_to(chromium, address)
        for chart in ("clocks", "cores", "answers"):
            assert set(chromium.execute_script(script, chart)) == nodes
    assert screenshot.read_console(chromium) == []


def check_labels(page, pairs):
    """Check that each label of the timeline is on just one bar, that of its operation. Return the labels."""
    bars = [bar for layer in LAYERS for bar in read_source(page, f"timeline-{layer}")]
    labels = [one for one in read_source(page, "timeline-words") if one["text"] != "▸"]
    for label in labels:
        [bar] = [
            bar
            for bar in bars
            if bar["left"] <= label["x"] <= bar["right"] and bar["top"] < label["y"] < bar["bottom"]
        ]
        own = [pair for pair in pairs if bar["who"] == f"{pair[0].node}, process {pair[0].process}"]
        [(begun, ended)] = [pair for pair in own if abs(pair[0].time / 1e9 - bar["left"]) < 1e-6]
        assert bar["right"] == pytest.approx(ended.time / 1e9, abs=1e-6)
        assert bar["what"].startswith(re.sub(r"…$| \(until .*", "", label["text"]))
        assert begun.f != "write" or bar["what"] == f"write {begun.value} · key {begun.key}"
    return [label["text"] for label in labels]


def test_each_label_is_on_its_own_bar_and_a_bar_that_goes_on_is_marked(page, pairs):
    go_to(page, "#operations?from=8.02&to=18.02")
    slow = {label for label in check_labels(page, pairs) if "slow" in label}
    assert slow == {
        "write 9000 · key slow",
        "write 9001 · key slow (until 21.000 s)",
        "write 9002 · key slow",
    }
    bars = [bar for layer in LAYERS for bar in read_source(page, f"timeline-{layer}")]
    assert all(
        (bar["fill_alpha"] < 1) == (bar["right"] > 18.03) for bar in bars if abs(bar["right"] - 18.02) > 0.01
    )


def test_clients_that_share_a_row_have_labels_only_where_they_are_alone(chromium, tmp_path):
    run = SyntheticRun(10, members=False, faults=False)
    for process in range(131):
        at = 27 if process == 130 else 20 + process / 100
        run.add(at, "invoke", 100 + process, "write", node="n1", key="k", value=process)
        run.add(at + 5, "ok", 100 + process, "write", node="n1", key="k", value=process)
    screenshot.open_page(chromium, report.write(run.write(tmp_path)))
    go_to(chromium, "#operations?from=19&to=36")
    assert check_labels(chromium, pair_events(run)) == ["write 130 · key k"]


def assert_selected(page, pairs, place):
    begun, _ = pairs[place]
    assert read_view(page)["op"] == [str(place)]
    [[sent, _, node, process, *_]] = read_cells(page, "#list .selected")
    assert (node, process) == (begun.node, str(begun.process))
    [bar] = read_source(page, "timeline-selected")
    assert bar["left"] == float(sent.split()[0]) == pytest.approx(begun.time / 1e9, abs=1e-6)
    assert len(read_source(page, "latency-selected")) == 1
    assert f"process {begun.process}" in read_cells(page, "#merged .sent")[0][2]


@pytest.mark.parametrize("where", ["timeline", "latency", "list"])
def test_a_click_on_an_operation_selects_it_everywhere(page, pairs, where):
    place = next(place for place, (begun, _) in enumerate(pairs) if begun.process == 5010)
    if where == "list":
        set_filter(page, "key", "slow")
        click(page, find(page, f"#list [data-op='{place}']"))
        assert read_view(page).keys() == {"key", "op"}
    elif where == "latency":
        click_chart(page, where, 21, 11)
    else:
        [bar] = [bar for bar in read_source(page, "timeline-ok") if "9001" in bar["what"]]
        click_chart(page, where, 15, (bar["top"] + bar["bottom"]) / 2)
    assert_selected(page, pairs, place)
    find(page, "#selection button").click()
    assert not read_source(page, "timeline-selected") and "op" not in read_view(page)


@pytest.mark.parametrize(
    ("steps", "words", "process"),
    [
        (".finding tr", "members", 10_000_001),
        (".bar.culprit", "read 6", 9001),
        (".bar.stuck", "read", 9001),
        (".box", "T1", 7000),
        (".cycle li", "T1", 7000),
    ],
)
def test_a_step_of_a_proof_leads_to_its_operation_and_back(page, pairs, steps, words, process):
    place = next(place for place, (begun, _) in enumerate(pairs) if begun.process == process)
    step = f"{steps}[data-op='{place}']"
    assert words in find(page, step).get_attribute("textContent")
    page.execute_script("$(arguments[0]).closest('details')?.setAttribute('open', '')", step)
    set_filter(page, "node", "n5")
    click(page, find(page, step))
    assert_selected(page, pairs, place)
    assert "selected" in find(page, step).get_attribute("class") and is_in_window(page, "#operations")
    page.back()
    wait_until(page, lambda: read_view(page) == {"node": ["n5"]} and is_in_window(page, step))
    assert find(page, "[data-name=node] b").text == "n5" and not read_cells(page, "#list .selected")


@pytest.mark.parametrize(("address", "hidden"), [("f=write", 4), ("from=12&to=13", 4), ("key=none", 6)])
def test_a_view_says_that_it_hides_a_proof(page, pairs, address, hidden):
    assert not find(page, "#hidden-proof").is_displayed()
    go_to(page, f"#logs?{address}")
    assert find(page, "#hidden-proof span").text == f"This view hides {hidden} of 6 offending operations."
    assert is_in_window(page, "#hidden-proof")
    find(page, "#hidden-proof button").click()
    assert [pairs[place][0].f for place in read_listed(page)] == [
        "members",
        "write",
        "write",
        "read",
        "txn",
        "txn",
    ]
    assert not find(page, "#hidden-proof").is_displayed()


def test_each_link_leads_to_its_section_and_keeps_the_view(page):
    set_filter(page, "node", "n2")
    page.execute_script("all('details:not(.choice, .fold, .log)').forEach((one) => { one.open = true; })")
    links = page.find_elements("css selector", "a[href^='#']:not(.skip)")
    assert len(links) >= 9
    for link in links:
        target = link.get_dom_attribute("href")
        click(page, link)
        assert page.current_url.endswith(f"{target}?node=n2") and is_in_window(page, target)
        assert find(page, target).get_property("open") is not False
    for button in page.find_elements("css selector", ".jump, [data-logs-at]"):
        target = "#logs" if button.get_dom_attribute("data-logs-at") else "#operations"
        click(page, button)
        assert f"{target}?" in page.current_url and is_in_window(page, target)
        # A filter could hide the log of the node at fault.
        assert ("node=n2&" in page.current_url) == (target == "#operations")
        if target == "#logs":
            page.execute_script("view.change({node: 'n2'})")


def test_an_address_restores_the_view_in_a_new_page(page, pairs):
    set_filter(page, "f", "write")
    click(page, find(page, ".faults button"))
    click(page, find(page, "#list tbody tr:nth-child(3)"))
    address, listed, [place] = page.current_url, read_cells(page, "#list tr"), read_view(page)["op"]
    page.get("about:blank")
    page.get(address)
    wait_until(page, lambda: find(page, "html").get_attribute("data-state") == "drawn")
    assert read_cells(page, "#list tr") == listed and is_in_window(page, "#operations")
    assert find(page, "[name=f][value=write]").is_selected()
    assert_selected(page, pairs, int(place))


@pytest.mark.parametrize(
    "address", ["from=9&to=1", "from=x&to=1e99&op=-1&page=1e9", "op=0.5&key=<img>&page=-3"]
)
def test_a_senseless_address_breaks_nothing(page, address):
    go_to(page, f"#nowhere?{address}")
    assert page.execute_script("return report.span.start < report.span.end && report.span.end < 100")
    assert not read_cells(page, "#list .selected") and not page.find_elements("css selector", "img")


def test_a_state_has_one_colour_and_each_function_its_own_marker(page):
    entries = page.execute_script(
        "return all('.legend span:has(i)')"
        ".map((one) => [one.textContent, getComputedStyle(one.firstChild).backgroundColor])"
    )
    legends = Counter(name for name, _ in entries)
    assert (legends["rejected"], legends["seen as failed (unreachable)"]) == (3, 2)
    assert len({*map(tuple, entries)}) == len(dict(entries))
    points = [point for layer in LAYERS for point in read_source(page, f"latency-{layer}")]
    assert len({point["marker"] for point in points}) == len(read_cells(page, "#markers")[0]) == 5
    flags = "return report.plots.get('membership').renderers.at(-1).data_source.data.y"
    assert page.execute_script(flags) == [["n4", "n2"]]


def test_every_lost_element_is_marked(chromium, tmp_path):
    run = SyntheticRun(10, members=False, faults=False)
    run.events.clear()
    for value in range(57):
        run.add(value, "invoke", 0, "add", value=value, node="n1")
        run.add(value + 0.01, "ok", 0, "add", value=value, node="n1")
    run.add(58, "invoke", 0, "read", node="n1")
    run.add(58.1, "ok", 0, "read", value=[], node="n1")
    run.results.verdicts = [SetFull().check(History(run.ops()))]
    screenshot.open_page(chromium, report.write(run.write(tmp_path)))
    assert sum(flag["what"].startswith("add") for flag in read_source(chromium, "timeline-flag")) == 57


@pytest.mark.parametrize(("width", "dark"), [(520, True), (1400, False)])
def test_the_table_of_faults_fits_and_numbers_keep_their_units(chromium, path, width, dark):
    chromium.get("about:blank")
    screenshot.open_page(chromium, path, width=width, dark=dark)
    go_to(chromium, "#operations?node=n1&node=n2&from=8&to=13&op=200")
    overflows = (
        "return all('html, #faults .scroll, #list').filter((one) => one.scrollWidth > one.clientWidth).length"
    )
    assert chromium.execute_script(overflows) == 0
    assert chromium.execute_script(CONTRAST) == []
    text = find(chromium, "#explanation").get_attribute("textContent")
    assert "0.011\xa0s" in text
    assert re.findall(r".{0,30}\d m?s\b.{0,9}", text) == []
    chromium.get("about:blank")


def test_typing_in_the_toolbar_leaves_the_page_where_it_is_and_ignores_a_space(page):
    page.execute_script("scrollBy(0, 600)")
    ActionChains(page, duration=0).click(find(page, "[name=key]")).send_keys("slow").perform()
    before = page.execute_script("return scrollY")  # the filter has changed the page's layout
    ActionChains(page, duration=0).send_keys("  ").perform()
    assert find(page, "#listed").text.startswith("3 of ")
    ActionChains(page, duration=0).send_keys("\t").perform()
    assert page.execute_script("return scrollY") == before


def test_a_search_counts_the_lines_outside_the_time_shown_and_is_cleared(page):
    go_to(page, "#logs?from=9000&to=9001&text=e")
    assert "more outside the time shown" in find(page, "#matches").text
    click(page, find(page, "#clear"))
    assert find(page, "#text").get_attribute("value") == ""
