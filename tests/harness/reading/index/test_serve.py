"""`splitbrain serve`: a store in a browser while runs go on."""

from __future__ import annotations

import json
import re
import time
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from typing import Any
from urllib.parse import urljoin, urlsplit

import pytest

from splitbrain.harness import store
from splitbrain.harness.history import Op, encode
from splitbrain.harness.reading.report import run_files
from tests.support import screenshot
from tests.support.nights import Nights
from tests.support.serving import served


def get(url: str, path: str, **headers: str) -> tuple[HTTPResponse, str]:
    connection = HTTPConnection(urlsplit(url).netloc, timeout=30)
    connection.request("GET", urlsplit(url).path.rstrip("/") + path, headers=headers)
    answer = connection.getresponse()
    text = answer.read().decode()
    connection.close()
    return answer, text


def test_a_store_is_served_as_it_is_now_and_not_changed(six_nights: Nights) -> None:
    before = sorted(six_nights.root.rglob("*"))
    with served(six_nights.root) as url:
        answer, text = get(url, "/")
        assert "1 unresolved failure" in text
        again, _ = get(url, "/", **{"If-None-Match": str(answer.headers["ETag"])})
        assert again.status == 304
    assert sorted(six_nights.root.rglob("*")) == before


def test_a_run_that_goes_on_has_a_report_already(nights: Nights) -> None:
    running = nights.run(("set", "none", ""), "1.0")
    for name in ("verdicts.json", "report.html"):
        (running / name).unlink()
    event = Op(0, 3_000_000_000, "invoke", 0, "add", None, 1)
    (running / "history.jsonl").write_bytes(encode(event) + b'{"index":1,"ti')
    with store.hold_run_lock(running), served(nights.root) as url:
        _, page = get(url, "/")
        assert "1 run is in progress." in page
        assert f'href="set-none/{running.name}/report.html"' in page
        assert "in progress: 3 s, 1 events" in page
        _, report = get(url, f"/set-none/{running.name}/report.html")
    assert "Unfinished" in report
    assert not (running / "report.html").exists()


def test_nothing_outside_the_store_is_served_and_nobody_else_is_answered(nights: Nights) -> None:
    nights.night("1.0")
    (nights.root.parent / "secret").write_text("secret")
    with served(nights.root) as url:
        for path in ("/../secret", "/%2e%2e/secret", "//secret"):
            assert get(url, path)[0].status == 404
        assert get(url, "/", Host="evil.example")[0].status == 403


def test_only_the_printed_address_is_answered(nights: Nights) -> None:
    run = nights.run(("set", "none", ""), "1.0")
    (run / "nodes/n1").mkdir(parents=True, exist_ok=True)
    (run / "nodes/n1/log").write_text("connecting with password=Hunter-4711\nready\n")
    log = f"/set-none/{run.name}/nodes/n1/log"
    with served(nights.root) as url, served(nights.root) as other:
        host = urljoin(url, "/")
        for guess in (host, url[:-2], f"{url[:-1]}0", urljoin(url, urlsplit(other).path), f"{host}%C3%A9"):
            for path in ("/", log, f"/set-none/{run.name}/report.html"):
                answer, text = get(guess, path)
                assert answer.status == 403 and urlsplit(url).path not in text
        assert get(url, log)[1] == "connecting with password=(hidden)\nready\n"
        assert urljoin(url, get(url, "")[0].headers["Location"]) == url


@pytest.mark.skipif(
    screenshot.find_missing_dependency() is not None, reason=str(screenshot.find_missing_dependency())
)
def test_an_open_page_shows_what_is_new(nights: Nights) -> None:
    nights.night("1.0")
    with served(nights.root) as url, screenshot.start_browser() as driver:
        driver.get(url)
        assert headline(driver) == "All promises were kept"
        nights.night("1.1", "loses writes")
        deadline = time.monotonic() + 30
        while headline(driver) != "1 new failure" and time.monotonic() < deadline:
            time.sleep(0.05)
        assert headline(driver) == "1 new failure"


def headline(driver: Any) -> str:
    return str(driver.execute_script('return document.querySelector("h1").innerText')).strip()


def test_every_link_of_the_pages_is_served(six_nights: Nights) -> None:
    night = six_nights.root / "nights" / "20260307T220000"
    night.mkdir(parents=True)
    (night / "index.html").write_text('<a href="../../index.html">All nights</a>')
    night.with_name("latest").symlink_to(night.name)
    seen, waiting = set(), {"/", "/nights/latest/"}
    with served(six_nights.root) as url:
        while waiting:
            seen.add(path := waiting.pop())
            answer, text = get(url, path)
            assert answer.status == 200, path
            waiting |= {urljoin(path, link) for link in re.findall(r'href="([^"#:]+\.html)"', text)} - seen
    assert {Path(path).name for path in seen} >= {"report.html", "index.html"}


def test_only_pages_and_logs_within_the_store_are_served(nights: Nights, tmp_path_factory: Any) -> None:
    run, outside = nights.run(("set", "none", ""), "1.0"), tmp_path_factory.mktemp("outside")
    for node in ("n1", "n2", "n3"):
        (run / "nodes" / node).mkdir(parents=True, exist_ok=True)
    for file in (outside / "report.html", outside / "log", run / "nodes/n1/config.json"):
        file.write_text("private note")
    (run / "nodes/n1/log").write_text("<html>started")
    (run / "nodes/n2/log").symlink_to(outside / "log")
    (run / "nodes/n3/log").symlink_to("../n1/config.json")
    (run / "nodes/away").symlink_to(outside)
    (nights.root / "latest").symlink_to(run.relative_to(nights.root))
    refused = ["n1/config.json", "n1/", "n1", "n1/log/", "n2/log", "n3/log", "away/report.html", "%00/log"]
    with served(nights.root) as url:
        assert get(url, "/latest/report.html")[0].status == 200
        answer, text = get(url, "/latest/nodes/n1/log")
        assert (text, answer.headers.get_content_type()) == ("<html>started", "text/plain")
        for path in ["test.json", "", *(f"nodes/{name}" for name in refused)]:
            assert get(url, f"/latest/{path}")[0].status == 404, path
        connection = HTTPConnection(urlsplit(url).netloc, timeout=30)
        for path, status in (("/", 200), ("/latest/nodes/n1/log", 200), ("/latest/test.json", 404)):
            connection.request("HEAD", urlsplit(url).path.rstrip("/") + path)
            answer = connection.getresponse()
            assert (answer.status, answer.read()) == (status, b"")
        connection.close()


@pytest.mark.parametrize("node", ["../../mine", "{mine}", "..", "linked", "\0"])
def test_a_report_shows_no_files_from_outside_its_run(nights: Nights, node: str) -> None:
    run = nights.run(("set", "none", ""), "1.0")
    mine = run.parent / "mine"
    mine.mkdir()
    for name in ("notes.json", "log"):
        (mine / name).write_text('{"note": "private"}')
    (run / "nodes").mkdir(exist_ok=True)
    (run / "nodes/linked").symlink_to(mine)
    record = json.loads((run / "test.json").read_text())
    (run / "test.json").write_text(json.dumps(record | {"nodes": [node.format(mine=mine)]}))
    loaded = run_files.load(run)
    assert not run_files.read_setup_texts(loaded)
    assert not loaded.logs
    assert any("nodes/linked/log is not shown" in warning for warning in loaded.warnings)
