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
MENTION = re.compile(
    r'(?:"(?P<before>[^"]{1,60})" in )?(?<![\w/])(?P<page>docs/[\w/-]+\.md)'
    r'(?:#(?P<anchor>[\w-]+)|(?:, | \()"(?P<quoted>[A-Z][^"]*)"|, (?P<word>[A-Z][a-z]+)\b(?! \w))?'
)


def read_prose(page):
    return re.sub(r"^```.*?^```$", "", page.read_text(), flags=re.M | re.S)


def to_anchor(heading):
    """Return the anchor that GitHub gives a heading."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def list_anchors(page):
    return set(map(to_anchor, re.findall(r"^#+ (.+)$", read_prose(page), re.M)))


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


def list_mentions(text):
    """Yield each page that a text names by its path, and the heading that it names with it, or ""."""
    text = re.sub(r"\s*\n\s*(?:# )?", " ", text)
    for match in MENTION.finditer(text):
        yield match["page"], match["before"] or match["anchor"] or match["quoted"] or match["word"] or ""


def find_missing_mentions(text):
    return [
        (page, heading)
        for page, heading in list_mentions(text)
        if not (ROOT / page).exists() or (heading and to_anchor(heading) not in list_anchors(ROOT / page))
    ]


def test_every_page_and_heading_that_the_source_mentions_exists():
    directories = ("benchmarks", "checkers", "harness", "impl", "nemesis", "workloads", "tests", "docs")
    files = [
        file
        for name in (*directories, ".github")
        for file in (ROOT / name).rglob("*")
        if file.suffix in (".py", ".md", ".html", ".js", ".toml", ".yml", ".yaml", ".sh")
    ]
    files += [*ROOT.glob("*.md"), *ROOT.glob("*.toml"), *ROOT.glob("[A-Z]*file"), *ROOT.glob(".ci/*")]
    texts = {file: file.read_text() for file in files if file.is_file() and file != Path(__file__)}
    texts = {file: text for file, text in texts.items() if "docs/" in text}
    assert any(heading for text in texts.values() for _, heading in list_mentions(text))
    assert [(file.name, *one) for file, text in texts.items() for one in find_missing_mentions(text)] == []


@pytest.mark.parametrize(
    "form",
    [
        "docs/manual.md#{}",
        'docs/manual.md, "{}"',
        'docs/manual.md\n  ("{}")',
        "docs/manual.md, {}",
        'see "{}" in docs/manual.md',
    ],
)
def test_a_mention_of_a_missing_heading_is_found(form):
    assert find_missing_mentions(form.format("Gone")) == [("docs/manual.md", "Gone")]
    assert find_missing_mentions(form.replace("manual", "glossary").format("Glossary")) == []
    assert find_missing_mentions("(docs/gone.md)") == [("docs/gone.md", "")]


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
