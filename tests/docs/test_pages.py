"""The manual's links lead somewhere, and its generated pages are current."""

import re
from pathlib import Path

import pytest

from splitbrain.harness import registry
from splitbrain.nemesis import catalogue, partition
from splitbrain.workloads import get_workload_class_paths as workloads
from tests.docs import generate_api, generate_cli, generate_faults

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
README = ROOT / "README.md"
PAGES = [*sorted(ROOT.glob("*.md")), *sorted(DOCS.rglob("*.md"))]


def read_prose(page):
    return re.sub(r"^```.*?^```$", "", page.read_text(), flags=re.M | re.S)


def list_anchors(page):
    """Return the anchors that GitHub gives the page's headings."""
    headings = re.findall(r"^#+ (.+)$", read_prose(page), re.M)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def list_links(page):
    """Yield the file and the anchor of each link within the repository."""
    for target in re.findall(r"\]\(([^)\s]+)\)", re.sub(r"`[^`\n]*`", "", read_prose(page))):
        if "://" not in target:
            path, _, anchor = target.partition("#")
            yield (page.parent / path).resolve() if path else page, anchor


def find_broken_links(page):
    return [
        (file.name, anchor)
        for file, anchor in list_links(page)
        if not file.exists() or (anchor and anchor not in list_anchors(file))
    ]


def test_no_link_is_broken():
    assert [(page.name, *link) for page in PAGES for link in find_broken_links(page)] == []


def test_a_missing_file_and_a_missing_anchor_are_found(tmp_path):
    page = tmp_path / "page.md"
    page.write_text("# It's `here`\n[a](#its-here) [b](gone.md) [c](page.md#code)\n```sh\n# code\n```\n")
    assert find_broken_links(page) == [("gone.md", ""), ("page.md", "code")]


def test_every_page_that_the_source_mentions_exists():
    directories = ("benchmarks", "checkers", "harness", "impl", "nemesis", "workloads", "tests", "docs")
    files = [file for name in (*directories, "splitbrain/_compat") for file in (ROOT / name).rglob("*.py")]
    mentions = [
        (file.name, page)
        for file in [*files, *PAGES]
        for page in re.findall(r"(?<![\w/])docs/[\w/-]+\.md", file.read_text())
    ]
    assert mentions
    assert [(name, page) for name, page in mentions if not (ROOT / page).exists()] == []


def test_every_page_is_within_two_clicks_of_the_readme():
    first = {file for file, _ in list_links(README) if file.suffix == ".md"}
    second = {file for page in first for file, _ in list_links(page)}
    assert {page.resolve() for page in PAGES} - first - second == set()


def test_each_finding_has_the_status_that_the_list_gives_it():
    listing = (DOCS / "reference" / "known-bugs.md").read_text()
    for page in (DOCS / "found").glob("*.md"):
        cells = re.findall(r"^\| (?:Status|Needs a power cut) \| ([\w ]*\w)", page.read_text(), re.M)
        assert len(cells) == 2, page.name
        assert f"/{page.name}) | {' | '.join(cells).lower()} |" in listing


@pytest.mark.parametrize(("page", "example"), [("simulation.md", "counter"), ("challenges.md", "glomers")])
def test_a_tutorial_shows_the_code_of_its_example(page, example):
    source = "".join(file.read_text() for file in (DOCS / "examples" / example).glob("*.py"))
    blocks = re.findall(r"^```python\n(.*?)^```$", (DOCS / "tutorials" / page).read_text(), re.M | re.S)
    assert blocks
    for block in blocks:
        assert " ".join(block.split()) in " ".join(source.split())


def test_the_manual_shows_a_whole_system_file():
    _, text = (DOCS / "examples/programs/etcd.toml").read_text().split("\n", 1)
    assert text in (DOCS / "reference/system-file.md").read_text()


@pytest.mark.parametrize(
    "script", [generate_api, generate_cli, generate_faults], ids=["api", "cli", "faults"]
)
def test_a_generated_page_is_current(script):
    is_current = script.PAGE.read_text() == script.render()
    assert is_current, f"{script.PAGE.name} is out of date: run `python -m {script.__name__}`"


@pytest.mark.parametrize(
    ("page", "names"),
    [
        ("workloads.md", workloads()),
        ("systems.md", registry.SYSTEMS),
        (
            "faults.md",
            [
                *catalogue.list_all_factories(),
                *partition.TARGETS,
            ],
        ),
    ],
    ids=["workloads", "systems", "faults"],
)
def test_a_reference_has_every_name(page, names):
    text = (DOCS / "reference" / page).read_text()
    assert [name for name in names if f"`{name}`" not in text] == []
