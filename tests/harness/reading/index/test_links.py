"""Follows every link of a store's pages, from the files and from the server, and runs their commands."""

import os
import re
import shutil
import subprocess
import sys
from html import unescape
from pathlib import Path
from urllib.parse import urldefrag, urljoin, urlsplit
from urllib.request import ProxyHandler, build_opener

import pytest
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.reading import index, report
from splitbrain.harness.reading.index import digests
from splitbrain.harness.support.waiting import Polls
from tests.support import screenshot
from tests.support.serving import served

SMALL = "--world=sim --workload=register --nodes=3 --time-limit=4 --rate=100 --concurrency=6 --seed=2"
BUG = "--bug=AdvancesMatchIndexOnSend"
NIGHT = '[[runs]]\nworld = "sim"\nworkload = "set"\nnemesis = "none"\nnodes = 3\ntime-limit = 2\n'


def shell(command, directory):
    """Run a command as a user who has pasted it."""
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    return subprocess.run(
        ["sh", "-c", command], cwd=directory, env=os.environ | {"PATH": path}, capture_output=True, text=True
    )


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    """A store with a red hunt, and then a green night."""
    project = tmp_path_factory.mktemp("my project")
    (project / "night.toml").write_text(NIGHT)
    hunt = shell(f"splitbrain hunt {SMALL} {BUG} --trials=1 --budget=1h --checklist=off", project)
    assert hunt.returncode == 1, hunt.stdout + hunt.stderr
    night = shell("splitbrain night night.toml --seed=1", project)
    assert night.returncode == 0, night.stdout + night.stderr
    return project / "store"


@pytest.fixture(params=["files", "server"])
def base(request, root):
    if request.param == "files":
        yield f"{root.as_uri()}/"
    else:
        with served(root) as url:
            yield url


@pytest.fixture(scope="module")
def driver():
    with screenshot.start_browser() as started:
        yield started


def read_markup(url):
    address = urlsplit(url)._replace(query="").geturl() if url.startswith("file:") else url
    with build_opener(ProxyHandler({})).open(address) as response:
        return re.sub(r"<script.*?</script>", "", response.read().decode(), flags=re.DOTALL)


def list_commands(page):
    return [*map(unescape, re.findall(r"<pre [^>]*><code>((?:splitbrain|pytest) .*?)</code>", page))]


def test_every_link_leads_to_its_target_and_every_page_to_the_index(root, base):
    pages, waiting = {}, [f"{base}index.html"]
    while waiting:
        url, fragment = urldefrag(waiting.pop())
        assert url.startswith(base)
        if url not in pages:
            pages[url] = read_markup(url)
            links = [urljoin(url, unescape(link)) for link in re.findall(r'<a [^>]*href="(.*?)"', pages[url])]
            waiting += links
            assert url.endswith(".md") or any(link.startswith(f"{base}index.html") for link in links)
        assert not fragment or f'id="{fragment}"' in pages[url], (url, fragment)
    files = [*root.glob("*/2*/report.html"), *root.glob("nights/2*/index.html")]
    assert {f"{base}{file.relative_to(root)}" for file in files} <= pages.keys()
    assert any(url.endswith("/issue.md") for url in pages)


@pytest.mark.skipif(
    screenshot.find_missing_dependency() is not None, reason=str(screenshot.find_missing_dependency())
)
def test_a_report_leads_to_its_own_night_and_back_also_through_latest(root, base, driver):
    nights = {run.run: run.night for run in digests.read(root).values()}
    failed = min(str(file.parent.relative_to(root)) for file in root.glob("*/2*/issue.md"))
    last = os.readlink(root / "latest")
    assert nights[failed] != nights[last]

    def wait_for(url):
        assert any(driver.current_url.startswith(url) for _ in Polls(60, 0.02)), driver.current_url

    for path, run in ((failed, failed), ("latest", last), (f"{Path(last).parent}/latest", last)):
        driver.get(page := f"{base}{path}/report.html")
        assert driver.find_element("link text", "Index").get_attribute("href") == f"{base}index.html"
        driver.find_element("link text", "Its night").click()
        wait_for(f"{base}nights/{nights[run]}/index.html")
        driver.back()
        wait_for(page)


def test_every_command_runs_as_it_is_copied(root, tmp_path):
    shutil.copytree(root, tmp_path / "store", symlinks=True)
    pages = [root / "index.html", *root.glob("nights/2*/index.html"), *root.glob("*/2*/report.html")]
    passing = list_commands((root / "latest/report.html").read_text())
    commands = dict.fromkeys(command for page in pages for command in list_commands(page.read_text()))
    assert {command.split()[1] for command in commands} >= {"test", "shrink", "keep"}
    for command in sorted(commands, key=lambda command: " keep " in command):
        done = shell(command, tmp_path)
        is_red = command.split()[1] in ("test", "replay") and command not in passing
        assert done.returncode == is_red, (command, done.stdout, done.stderr)


def test_no_page_puts_trust_into_a_command(nights):
    run = nights.run(("set", "none", "loses writes"), "1.0")
    command = ["splitbrain", "replay", "--trust", str(run / "script.json")]
    store.write_test_record(run, replace(store.read_test_record(run), command=command))
    for page in (report.write(run), index.update(nights.root), nights.root / "summary.md"):
        text = page.read_text()
        assert "splitbrain replay /" in text
        assert text.count("--trust") == text.count("add --trust)") > 0


def test_a_report_outside_a_store_has_no_link_to_an_index(nights, tmp_path):
    copy = shutil.copytree(nights.run(("set", "none", ""), "1.0"), tmp_path / "copy")
    assert "index.html" not in read_markup(report.write(copy).as_uri())
