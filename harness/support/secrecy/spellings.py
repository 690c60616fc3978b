"""Decides which values can be hidden wherever they stand, and lists the encodings in which they appear.

A value that could occur anywhere by chance is hidden only where its context marks it. That is one of under
four characters, a number of under six digits, a common word, an existing path, or the name of a node,
program, operation or check.
"""

from __future__ import annotations

import base64
import html
import json
import os
import re
from urllib.parse import quote, quote_plus, unquote

LENGTH_MIN = 4
LENGTH_MAX = 1 << 16
_BASE64_BYTES_MIN = 6

_ORDINARY_WORDS = frozenset(
    """
    true false none null auto default enabled disabled always never required optional strict hidden example
    test tests testing demo local localhost production prod development staging stage main master stable
    latest debug info warn warning error errors fatal panic trace notice verbose quiet json text http https
    admin administrator root user users username guest public private system server client service cluster
    password passwd pass secret token cookie bearer basic auth login session changeme data database store
    postgres postgresql mysql mariadb mongo mongodb redis rabbitmq kafka nats etcd consul splitbrain docker
    valid invalid allowed unknown crashed crash failed fail failure lost stale alive left leaving dead done
    read reads write writes append delete update insert select submit check checks invoke value values keys
    node nodes leader follower candidate primary secondary replica replicas majority minority random target
    start stop kill pause resume restart heal partition clock disk power links halves bridge ring nemesis
    queue list lock register counter stream final setup time timeout count name type status result message
    fast slow high size mode from with that this have were been more after before first last with without
    expect operations within within_origin checks grouped examples nothing growth declined elements
    phase early overtime overdue trickle deleting gone is_at_limit is_deciding skew
    faults missing linearizable serializable sequential causal consistent eventual snapshot availability
    """.split()  # noqa: SIM905
)
"""Hiding one of these everywhere would damage sentences and the harness's own data, and give it away."""
_QUANTITY = re.compile(
    r"[-+]?\d{1,5}(?:\.\d+)*(?:[a-zA-Z]{1,3})?|(?:localhost|\d+(?:\.\d+){3}):\d+|\d{1,5}/\w+|[\W_]*"
)
"""A small number, a size, a duration, a version or an address."""


def is_distinctive(value: str) -> bool:
    """Return whether a text that has this value most likely has it as the secret, and not by chance."""
    return not (
        len(value) < LENGTH_MIN
        or value.lower() in _ORDINARY_WORDS
        or _QUANTITY.fullmatch(value)
        or "(hidden" in value
        or (value.startswith("/") and os.path.exists(value))
    )


def list_parts(value: str) -> list[str]:
    """Return a value, and what a program may print instead: its decoded form, or one of its lines."""
    lines = [one for one in map(str.strip, value.splitlines()) if len(one) >= 16 and "-----" not in one]
    return [*dict.fromkeys([value, unquote(value), *lines])]


def list_encodings(value: str) -> set[str]:
    """Return a value as JSON, Python, HTML, URLs and shells write it, also within a string of JSON."""
    if value.isascii() and value.replace("-", "").replace("_", "").isalnum():
        return {value}
    data, in_json, in_html = encode(value), json.dumps(value)[1:-1], html.escape(value)
    in_urls = [quote(data, safe=safe) for safe in ("", "/", "!'()*", "$&+=:", "!$&'()*+,/:;=?@")]
    in_urls.append(quote_plus(data))
    forms = {
        value,
        in_json,
        json.dumps(value, ensure_ascii=False)[1:-1],
        in_json.replace("/", r"\/"),
        re.sub("[<>&]", lambda match: f"\\u{ord(match[0]):04x}", in_json),  # Go
        repr(value)[1:-1],
        repr(data)[2:-1],
        value.replace("'", "'\"'\"'"),
        value.replace("'", "''"),  # SQL and YAML
        html.escape(value, quote=False),
        *(in_html.replace("&#x27;", one) for one in ("&#x27;", "&#39;", "&apos;", "'")),
        in_html.replace("&#x27;", "&#39;").replace("&quot;", "&#34;"),
        *in_urls,
        *(re.sub("%..", lambda match: match[0].lower(), one) for one in in_urls),
    }
    forms |= {repr(in_json)[1:-1]}  # as pytest shows a log
    return forms | {json.dumps(one, ensure_ascii=False)[1:-1] for one in forms}


def list_base64_forms(value: str) -> set[bytes]:
    """Return the characters that a value decides in base64, at each of its three possible alignments.

    In Basic authentication, for example, the password follows a user's name of any length.
    """
    data = encode(value)
    if len(data) < _BASE64_BYTES_MIN:
        return {base64.b64encode(data)}
    forms = {
        base64.b64encode(bytes(shift) + data)[(shift * 4 + 2) // 3 : (shift + len(data)) * 4 // 3]
        for shift in range(3)
    }
    return forms | {one.replace(b"+", b"-").replace(b"/", b"_") for one in forms}


def encode(text: str) -> bytes:
    return text.encode(errors="surrogatepass")
