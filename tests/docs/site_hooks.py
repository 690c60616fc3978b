"""MkDocs hooks that make a site of pages whose links are written for the repository.

The Markdown files at the top of the repository become pages, with the README as the home page. A link to
source code becomes its text and its path, because the site does not contain the source.
"""

import os
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
TOP_PAGES = {
    ROOT / "README.md": "index.md",
    ROOT / "CHANGELOG.md": "changelog.md",
    ROOT / "CONTRIBUTING.md": "contributing.md",
    ROOT / "SECURITY.md": "security-policy.md",
}
CODE_OR_LINK = re.compile(
    r"^```.*?^```$|`[^`\n]*`|\[(?P<text>[^\[\]]*)\]\((?P<path>[^)\s#:]+)(?P<anchor>#[^)\s]*)?\)", re.M | re.S
)


def adapt_links(markdown, name):
    """Return the text of the site's page `name` with links that work there. Broken links stay broken."""
    directory = (DOCS / name).parent
    origin = ROOT if name in TOP_PAGES.values() else directory

    def adapt(match):
        if match["path"] is None or not (target := (origin / match["path"]).resolve()).exists():
            return match[0]
        if target in TOP_PAGES:
            target = DOCS / TOP_PAGES[target]
        if target.is_dir() or not target.is_relative_to(DOCS):
            return f"{match['text']} (`{target.relative_to(ROOT)}`)"
        return f"[{match['text']}]({os.path.relpath(target, directory)}{match['anchor'] or ''})"

    return CODE_OR_LINK.sub(adapt, markdown)


def on_files(files, config):
    from mkdocs.structure.files import File  # the tests run without MkDocs

    for path, name in TOP_PAGES.items():
        files.append(File.generated(config, name, abs_src_path=str(path)))


def on_page_markdown(markdown, page, **_):
    return adapt_links(markdown, page.file.src_uri)


def on_page_content(html, **_):
    """Unescape `|` in the code spans of tables. GitHub needs the backslash, but Python-Markdown shows it."""
    return re.sub(r"<td\b.*?</td>", lambda cell: cell[0].replace(r"\|", "|"), html)
