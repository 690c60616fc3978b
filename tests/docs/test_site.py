"""Links that are written for the repository also work on the site. `.ci/run` builds the site itself."""

import re

import pytest

from tests.docs.site_hooks import DOCS, ROOT, TOP_PAGES, adapt_links


@pytest.mark.parametrize(
    ("page", "link", "adapted"),
    [
        ("index.md", "![a](docs/report.png)", "![a](report.png)"),
        ("how-to/hunt.md", "[`a`](../../README.md#install)", "[`a`](../index.md#install)"),
        ("security.md", "[a](../SECURITY.md)", "[a](security-policy.md)"),
        ("limits.md", "[a](../setup.py)", "a (`setup.py`)"),
    ],
)
def test_a_link_is_adapted(page, link, adapted):
    assert adapt_links(link, page) == adapted


@pytest.mark.parametrize(
    "text",
    ["`[a](setup.py)`", "```\n[a](setup.py)\n```", "[a](gone.py)", "[a](#b)", "[a](https://b.example)"],
)
def test_code_and_other_links_are_unchanged(text):
    assert adapt_links(text, "index.md") == text


def test_the_navigation_has_every_page():
    navigation = (ROOT / "mkdocs.yml").read_text().partition("\nnav:\n")[2]
    pages = {str(page.relative_to(DOCS)) for page in DOCS.rglob("*.md") if page.parent.name != "found"}
    assert set(re.findall(r"\S+\.md", navigation)) == pages | set(TOP_PAGES.values())
