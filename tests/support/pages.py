"""Inspect the HTML pages that the harness writes."""

from __future__ import annotations

import re
from html import unescape
from pathlib import Path

CONTRAST = """
const shade = (colour) => {
  const parts = colour.match(/[\\d.]+/g).map(Number).slice(0, 3).map((one) => one / 255)
    .map((one) => one <= 0.03928 ? one / 12.92 : ((one + 0.055) / 1.055) ** 2.4);
  return 0.2126 * parts[0] + 0.7152 * parts[1] + 0.0722 * parts[2];
};
const behind = (element) => {
  for (let one = element; one; one = one.parentElement) {
    const colour = getComputedStyle(one).backgroundColor;
    if (!/, 0\\)$/.test(colour)) return colour;
  }
  return getComputedStyle(document.documentElement).backgroundColor;
};
const poor = [];
for (const element of document.querySelectorAll("main *, header *")) {
  const own = [...element.childNodes].some((node) => node.nodeType === 3 && node.textContent.trim());
  if (!own || element.closest("svg, .chart, script") || !element.checkVisibility()) continue;
  const [a, b] = [shade(getComputedStyle(element).color), shade(behind(element))];
  const ratio = (Math.max(a, b) + 0.05) / (Math.min(a, b) + 0.05);
  if (ratio < 4.5) poor.push(`${element.tagName}.${element.className}: ${ratio.toFixed(2)}`);
}
return [...new Set(poor)];
"""


def text_of(page: Path) -> str:
    """What a page says."""
    body = re.sub(r"<(script|style).*?</\1>|<[^>]*>", " ", page.read_text(), flags=re.DOTALL)
    return " ".join(unescape(body).split())
