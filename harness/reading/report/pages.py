"""Renders self-contained HTML pages, which make no network requests and escape all content."""

from __future__ import annotations

import base64
import hashlib
import os
import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from splitbrain.harness.reading.report import formatting
from splitbrain.harness.reading.report.markdown import CODE_SPAN
from splitbrain.harness.store import ownership, paths
from splitbrain.harness.store.anomalies import relabel_stale_compare_and_set
from splitbrain.harness.support.terminal import make_lines_printable, pluralize

if TYPE_CHECKING:
    from jinja2 import Environment

_HERE = Path(__file__).parent


def render(
    template: Path,
    scripts: Mapping[str, str],
    styles: Path,
    *,
    live: bool = False,
    nonce: str = "",
    **content: Any,
) -> str:
    """Render a Jinja template to a self-contained HTML page. `content` has the template's variables.

    The page embeds `scripts`, the style sheet `styles`, and the shared base.js and base.css. Its
    Content-Security-Policy allows only these scripts, by their hashes, and forbids all requests. But a
    `live` page may send requests to its own server, and a script with the `nonce` may come from a file.
    """
    from markupsafe import Markup

    scripts = {"base": (_HERE / "base.js").read_text(encoding="utf-8"), **scripts}
    style = (_HERE / "base.css").read_text(encoding="utf-8") + styles.read_text(encoding="utf-8")
    sources = [_compute_csp_hash(script) for script in scripts.values() if script]
    policy = [
        "default-src 'none'",
        " ".join(["script-src", *sources, *([f"'nonce-{nonce}'"] if nonce else [])]),
        "style-src 'unsafe-inline'",
        "img-src data:",
        *(["connect-src 'self'"] if live else []),
        "base-uri 'none'",
        "form-action 'none'",
    ]
    return (
        _get_template_environment(template.parent)
        .get_template(template.name)
        .render(
            policy="; ".join(policy),
            live=live,
            nonce=nonce,
            style=Markup(style),
            scripts={name: Markup(script) for name, script in scripts.items()},
            **content,
        )
    )


def find_store_links(directory: Path) -> dict[str, str]:
    """Return the links from the report in `directory` to its night and to the index, if it is in a store.

    A run gets its night after its report is written, so the index forwards that link.
    """
    directory = directory.resolve()
    run = directory.parent if directory.name == "portability" else directory
    if not ownership.is_run(run):
        return {}
    root = run.parent.parent
    outer = [path for path in root.parents[:2] if root in ownership.list_inner_stores(path)]
    store = next(filter(ownership.is_marked, outer), root)
    index = os.path.relpath(store / "index.html", directory)
    night = {"Its night": f"{index}?night-of={quote(f'{run.parent.name}/{run.name}')}"}
    return (night if store == root else {}) | {"Index": index}


def compile_report_templates() -> None:
    """Compile the templates of a run's report now, so that forked workers share them."""
    for template in _HERE.glob("*.html"):
        _get_template_environment(_HERE).get_template(template.name)


def write(path: Path, text: str) -> Path:
    """Write a page atomically, so that a browser never loads half of it. Raises OSError."""
    paths.write_atomically(path, text.encode())
    return path


@cache  # a template is compiled once
def _get_template_environment(directory: Path) -> Environment:
    from jinja2 import Environment, FileSystemLoader, StrictUndefined

    from splitbrain.harness.reading.report.template_cache import TemplateCache

    environment = Environment(
        loader=FileSystemLoader([directory, _HERE]),
        bytecode_cache=TemplateCache(Path(__file__)),
        autoescape=True,
        finalize=_escape_control_characters,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.filters |= {
        "duration": formatting.format_duration,
        "seconds": formatting.format_seconds,
        "size": formatting.format_size,
        "moment": formatting.format_timestamp,
        "figures": formatting.list_verdict_details,
        "unquoted": formatting.refer_to_evidence,
        "reworded": relabel_stale_compare_and_set,
        "glossed": formatting.add_gloss,
        "named": formatting.OUTCOME_NAMES.__getitem__,
        "unbroken": lambda text: re.sub(r"(?<=\d) (?=s\b)", "\N{NO-BREAK SPACE}", text),
        "code_spans": CODE_SPAN.split,
        "pluralize": pluralize,
        "count": lambda number: f"{number:,}",
    }
    return environment


def _escape_control_characters(value: object) -> object:
    """Show a text's control characters as escapes. Markup, such as a script, stays as it is."""
    is_text = isinstance(value, str) and not hasattr(value, "__html__")
    return make_lines_printable(str(value).replace("\r\n", "\n")) if is_text else value


def _compute_csp_hash(script: str) -> str:
    return f"'sha256-{base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()}'"
