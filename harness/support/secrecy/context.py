"""Recognises secrets by their context, such as a name, a flag or their place in a URL.

The harness does not know any system's settings, so this is how it learns most of a run's secrets.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any

from splitbrain.harness.support.secrecy.random_words import find_random_words, list_random_words
from splitbrain.harness.support.secrecy.spellings import LENGTH_MIN

HIDDEN = "(hidden)"

Span = tuple[int, int]

_SECRET = (
    r"[\w-]*(?:pass|passwd|password|passphrase|secret|secret[_-]?id|tokens?|cookie|credentials?|masterauth"
    r"|(?:api|access|private|secret|encrypt)[_-]?key)|encrypt"
)
_NAME = re.compile(rf"(?:^|\.)(?:{_SECRET})(?:\.|$)", re.IGNORECASE)
_LINE = re.compile(
    rf"^([ \t]*(?:[\w-]+\.)*(?:{_SECRET})[ \t]*[=: \t][ \t]*)[^\s{{=:].*$", re.IGNORECASE | re.M
)


def has_secret_name(name: str) -> bool:
    """Return whether the whole value of a setting with this name is a secret."""
    return _NAME.search(name) is not None


def redact_configuration(text: str) -> str:
    """Return the text of a configuration file with its secrets hidden.

    The file may be JSON, or have one setting per line with the name first.
    """
    try:
        given = json.loads(text)
    except ValueError:
        return _LINE.sub(rf"\1{HIDDEN}", text)
    shown = _redact_json(given, secret=False)
    return text if shown == given else json.dumps(shown, indent=2 if "\n" in text else None)


def _redact_json(value: Any, secret: bool) -> Any:
    if isinstance(value, dict):
        return {name: _redact_json(one, secret or bool(_NAME.search(name))) for name, one in value.items()}
    if isinstance(value, list):
        return [_redact_json(one, secret) for one in value]
    return HIDDEN if secret and not isinstance(value, bool) else value


# --- Free text, such as commands, scripts and logs

_SURE_WORD = (
    r"(?:(?<!no-)passw(?:or)?d|passphrase|secret(?:[_-]?id)?|masterauth|requirepass|secret_key_base"
    r"|(?:api|access|private|secret|encrypt(?:ion)?|master|signing|license|auth|shared|jwt)[_.-]?keys?)"
    r"(?-i:_(?!FILE|PATH|DIR|NAME|TTL|MIN|MAX)[A-Z\d]+)?"
)
_LIKELY_WORD = (
    r"(?:tokens?|cookie|credentials?|authorization|(?<!proxy_)(?<!by)pass|(?<![a-z])(?:pwd?|encrypt|auth)"
    r"|(?-i:(?<!PARTITION)(?<!DUPLICATE)(?<!PRIMARY)(?<!ROUTING)_KEY))"
)
"""The end of a name that also occurs in sentences, as in "stale fencing token: 41"."""
_WORD = f"(?:{_SURE_WORD}|{_LIKELY_WORD})"
_QUOTED = r"""\\"(.*?)\\"|"{3}((?s:.*?))"{3}|'{3}((?s:.*?))'{3}|"((?:[^"\\\n]|\\.)*)"|'([^'\n]*)'"""
_BARE = r"""(?!\{(?!env:))((?:Bearer |Basic |Token )?(?:(?!&\w+=)[^\s"'\\])*[^\s"',;&\\}\]])"""
_VALUE = rf"\[?+(?:{_QUOTED}|{_BARE})"
_ASSIGNED = r"""\\?["']?[ \t]*+(?:=>?|:)[ \t]*+"""
_NEXT = r"""(?:["']?,\s*+|["']?\n[ \t]*- |[ \t]++)"""
"""What separates two arguments in a shell, in an array, and in a list of YAML."""
_OWN_FLAG = r"(?:[^\n]|\n[ \t]*- ){0,200}?(?<![\w-])-"
_REDIS_TOOL = r"(?:redis|valkey)-(?:cli|benchmark)"
_PRIVATE_KEY = r"-----BEGIN [A-Z ]*PRIVATE KEY-----\s*((?s:.*?))\s*(?:-----END|\Z)"
_URL_PASSWORD = r"://[^\s/:@]{0,200}:([^\s/]{1,500})@"
TOKEN_FORMS = {
    r"gh[pousr]_[A-Za-z\d]{30,}": ("ghp_", "gho_", "ghu_", "ghs_", "ghr_"),
    r"github_pat_\w{30,}": ("github_pat_",),
    r"gl(?:pat|dt|rt|cbt|ptt|ft|oas|agent|sa|c)[-_][\w.-]{20,}": (
        *("glpat-", "gldt-", "glrt-", "glcbt-", "glptt-", "glft-", "gloas-", "glagent-"),  # GitLab
        *("glsa_", "glc_"),  # Grafana
    ),
    r"A[KS]IA[A-Z\d]{16}\b": ("akia", "asia"),  # Amazon
    r"AIza[\w-]{35}|ya29\.[\w-]{30,}|GOCSPX-[\w-]{28}": ("aiza", "ya29.", "gocspx-"),  # Google
    r"(?:xox[abeprs]|xapp)-\d[\w-]{10,}": ("xox", "xapp-"),  # Slack
    r"hooks\.slack\.com/\w+/[\w/]{20,}|discord(?:app)?\.com/api/webhooks/\d+/[\w-]+": ("hooks",),
    r"(?:[rs]k_(?:live|test)|whsec)_[A-Za-z\d]{20,}": ("k_live_", "k_test_", "whsec_"),  # Stripe
    r"sk-(?:(?:ant|proj|svcacct|admin)-[\w-]{30,}|[A-Za-z\d]{32,})": ("sk-",),  # Anthropic and OpenAI
    r"SG\.[\w-]{22}\.[\w-]{43}": ("sg.",),  # SendGrid
    r"hv[sbr]\.[\w-]{24,}": ("hvs.", "hvb.", "hvr."),  # Vault
    r"(?:npm|hf|do[opr]_v1|shp(?:at|ss))_[A-Za-z\d]{30,}": ("npm_", "hf_", "_v1_", "shpat_", "shpss_"),
    r"(?:pypi-AgE|dckr_pat_|AGE-SECRET-KEY-)[\w-]{24,}": ("pypi-age", "dckr_pat_", "age-secret-key-"),
    r"eyJ[\w-]{8,}\.eyJ[\w-]{8,}\.[\w-]+": (),  # `_IN_TEXT` also finds a JSON web token that was cut
}
"""The tokens that their issuers give a prefix, with hints as in `_IN_TEXT`. RE2 reads these patterns too.

They are hidden even in a history's own values. Elsewhere, `random_words` finds those of any issuer.
"""
_UNPLAIN = r"""(?=[^\s"'&]{6})(?![a-z]+[-_:/]?\d{1,5}(?![^\s"'&,.;:)]))(?=[^\s"'&]*\d)(?=[^\s"'&]*[a-z])"""
"""Looks ahead for a word of letters and digits that is more than a numbered name, such as "order-17"."""
_IN_SENTENCE = (
    r"\b(?:password|passphrase|secret|api key|token)(?: is| was)? (?![^\s=]*=)"
    rf"""{_UNPLAIN}([^\s"'()]*[^\s"'(),.;:])"""
)
_IN_LOGIN_CALL = (
    r"\b(?:auth(?:enticate)?|log_?in|sign_?in|credentials)(?:=|: )?"
    rf"\((?:[^()\n]{{0,200}}, ?)?b?(?:{_QUOTED})\)"
)
"""The last argument, as in `auth('app', 'X')`."""
_IN_REDIS_COMMAND = (
    r"""\b(?-i:AUTH) (?:[\w.-]+ )?"""
    r"""(?!(?:failed|failure|error|required|ok|success|succeeded|successful|command|enabled|disabled)\b)"""
    r"""([^\s"'<\\]+)(?=\r?$|["']|\\[rn])"""
)
"""The last word of `AUTH X` or `AUTH user X`, unless it reports a result."""
_SURE_HINTS = ("pass", "secret", "masterauth", *(f"{before}key" for before in "_.-isetnrghd"))
"""Not "key" alone, which a store may log in every line."""
_LIKELY_HINTS = ("token", "cookie", "credential", "auth", "pass", "pw", "encrypt", "_key")
_IN_TEXT = {
    _PRIVATE_KEY: ("private key",),
    rf"(?<!\S)'[\w.-]{{0,60}}{_WORD}=((?:[^']|'\"'\"')*)'(?!\S)": ("'",),  # one quoted word of a command
    rf"{_SURE_WORD}{_ASSIGNED}{_VALUE}": _SURE_HINTS,
    rf"{_LIKELY_WORD}(?!: (?!Bearer|Basic|Token)[a-z]{{1,11}}(?![\w-])){_ASSIGNED}(?!\d+(?![\w-])){_VALUE}": (
        _LIKELY_HINTS
    ),
    r"""\bcookie: *([^\s=;]+=[^\n"']+)""": ("cookie",),
    rf"""(?<![\w-])--?[\w.-]{{0,60}}{_WORD}{_NEXT}(?!["']?-){_VALUE}""": (*_SURE_HINTS, *_LIKELY_HINTS),
    _URL_PASSWORD: ("@",),
    r"\w:([^\s/]{1,200})@(?:tcp|unix)\(": ("@tcp(", "@unix("),  # Go's driver for MySQL
    r"\b(?-i:Bearer|Basic) (?!(?-i:[A-Z]?[a-z]+)\b)([\w.~+/=-]{8,})": ("bearer ", "basic "),
    rf"\b(?:identified(?: with \w+)? by|password) (?:{_QUOTED})": ("identified", "password"),
    rf"""{_SURE_WORD}["'], b?(?:{_QUOTED})(?=\))""": _SURE_HINTS,  # as in set('password', 'X')
    rf"""(?:passphrase|mnemonic|seed[ _-]phrase){_ASSIGNED}((?:[a-z]+ ){{2,23}}[a-z]+)(?![\w=:])""": (
        *("phrase", "mnemonic"),
    ),
    rf"""(?<![a-z])(?:t?otp|pin|cvv){_ASSIGNED}\\?["']?(\d{{3,}})""": ("otp", "pin", "cvv"),
    _IN_SENTENCE: ("pass", "secret", "api key", "token"),
    _IN_LOGIN_CALL: ("auth", "login", "log_in", "signin", "sign_in", "credentials"),
    rf"""\b(?-i:AUTH)["',]* (?:["']?\w+["',]* )?["']?{_UNPLAIN}([^\s"']+)""": ("auth",),  # Redis
    _IN_REDIS_COMMAND: ("auth",),
    r"""(?<![\w-])\\?"auth\\?"(?: \\?"[^"\s]+\\?")? \\?"([^"\s\\]+)""": ("auth",),  # Redis's MONITOR
    rf"""[?&](?:[\w.-]*[_-])?(?:key|sig|signature|code|session|sid|ticket)={_UNPLAIN}([^\s&"'()]+)""": (
        *("key=", "sig=", "signature=", "code=", "session=", "sid=", "ticket="),
    ),
    rf"""{_WORD}(?:(?: [\w:-]+="[^"<>]*")*+>|</name>\s*<value>)([^<>\s][^<>]*)</""": ("</",),
    rf"""(?<![\w-])(?:-u|--user)(?:=|{_NEXT})["']?[a-z][^\s:{{]*:([^\s"']+)""": ("-u",),
    rf"""\bcurl\b{_OWN_FLAG}(?-i:[fksivLS]*[uU])(?:{_NEXT})?["']?[^\s:{{"']*:([^\s"']+)""": ("curl",),
    rf"\b(?:mysql|mariadb){_OWN_FLAG}(?-i:p)(?![\"'],){_VALUE}": ("mysql", "mariadb"),
    rf"\b(?:{_REDIS_TOOL}{_OWN_FLAG}a|(?:mongo(?:sh)?|sshpass)\b{_OWN_FLAG}p){_NEXT}{_VALUE}": (
        *("-cli", "-benchmark", "mongo", "sshpass"),
    ),
    r"\b(eyJ[\w-]{8,4000}+\.[\w-]{8,}\.[\w-]*)": ("eyj",),  # a JSON web token
    **{rf"(?:\b|(?<=\\[nt]))((?-i:{form}))": hints for form, hints in TOKEN_FORMS.items() if hints},
}
"""Each pattern, with texts in lower case of which a match has at least one. Those are much faster to find."""
_LONG_TEXT = 4096
"""From this length on, a text is searched line by line, and only where a line has a pattern's hint."""
_AFTER_COLON = re.compile(r"\w: \Z")
_SENTENCE_WORD = re.compile(r"[A-Za-z][a-z]*\W*|[A-Z_]+\W*|.{,5}")
_CAUSE_WORD = re.compile(
    r"(?:access|authentication|authorization|bad|cannot|connection|context|could|does|empty|error|expected"
    r"|expired|failed|failure|file|illegal|incorrect|invalid|is|malformed|mismatch|missing|must|not|open"
    r"|operation|permission|read|required|the|timed|timeout|too|unable|unauthorized|unexpected|unknown"
    r"|unsupported|wrong|as|at|for|from|in|on|to|with)[.:)]?",
    re.IGNORECASE,
)
"""A word that begins the cause of an error, as in "cannot load the secret: permission denied"."""
_IN_QUOTED_LOG = re.compile(r"\w\| ")
"""A message quotes a node's log as in "n1| fatal: ..."."""
_REST_OF_LINE = r"""(?![=:"'\[{|>])(\S.*?)(?:[ \t]+#.*)?\r?$"""
_COMMIT = re.compile(r"(?<![A-Za-z\d+])[a-f\d]{40}(?![A-Za-z\d+])")
_FILE_PATH = re.compile(r"""(?<![^\s='"])(?:~|\.{1,2}|[a-z_-]+)?/[\w.-]+/[\w./-]+(?![^\s'"])""")
_INHERITED_PATH = re.compile(r"(?<![^\s=:])(?:~|\.{0,2})/[A-Za-z.][a-z_.-]*\d*/[^\s:]*")
_CHANGE_OF_CLASS = re.compile(r"[A-Za-z](?=\d)|\d(?=[A-Za-z])|[a-z](?=[A-Z](?![a-z]{2}))")
"""A change between digits, small letters and capitals. A random word has many, and a name has few."""
_RANDOM_LENGTH_MIN, _CHANGES_MIN = 12, 4
_IN_SOURCE = (
    rf"{_LIKELY_WORD}{_ASSIGNED}{_VALUE}",
    rf"^[ \t#-]*+[\w.-]{{0,60}}{_WORD}[ \t]*+[:=][ \t]++{_REST_OF_LINE}",
    rf"^[ \t]*+[\w.-]{{0,60}}{_WORD}[ \t]++(?!(?:text|varchar|char|int|uuid)\b)(?:{_QUOTED}|{_REST_OF_LINE})",
    rf"^[ \t]*#[ \t]*[\w.-]{{0,60}}{_WORD}[ \t]+(\S+)$",
    rf"^[ \t]*[\w.-]{{0,60}}{_WORD}:[ \t]*[|>][+-]?\n[ \t]+((?:\S+\n[ \t]+(?=[^\s:]+$))*.+)",  # YAML's blocks
    rf"{_WORD}[ \t]*=[ \t]*\[([^\]]{{1,500}})\]",
    r"\btokens[ =]*\{\s*(\w+ *=[^}]{1,2000})\}",  # HCL
    r"\bauth-pass \S+ (\S+)|user \S+ on [^>\n]{0,200}>(\S+)",  # Redis
    r"[?&](?:key|sig|signature|code)=([^\s&\"']+)",
    *_IN_TEXT,
)
_NO_SECRET = re.compile(
    r"(?:\w+ )?(?:\$?\{(?:env:)?[\w|-]+\}?|\$\w+|\(hidden(?:-\d+)?\))"
    r"|true|false|yes|no|on|off|null|none|(?-i:VALUE)|",
    re.IGNORECASE,
)
_IN_SAVE_TABLE = re.compile(r"\bsave(?: *= *\{[^}\n]*|\.\w*)\Z")
"""In a system file, `save = { token = "access_token" }` says where a response has a secret."""
_NAME_OF_DATA = re.compile(
    r"""\b(?:(?:SET|LIST|HASH|LOCK|QUEUE|STREAM|COUNTER|REGISTER|DATA|CACHE|SORT|SHARD|LEADER)S?_KEY)"""
    r"""(?= *= *b?["'][a-z:/_-]+["'])"""
)
"""In an adapter, `SET_KEY = "members"` says where the system keeps the test's data."""
_DISTINCT_LENGTH_MIN = 6
_BEFORE_PASSWORD = re.compile(
    rf"""(?:(?:{_SURE_WORD}|(?<![a-z])(?:pass|pwd?))["']?[ \t]*[=:]"""
    r"|(?:-password|requirepass|masterauth)[ \t]"
    r"""|(?<![\w-])-[ap]|(?-i:AUTH) |(?:://|-u |--user[ =])["']?[^\s:]*:)[ \t"']*\Z""",
    re.IGNORECASE,
)


def is_password_name(name: str) -> bool:
    """Return whether a name marks even a short value as a secret. "auth" may also choose a method."""
    return re.search(rf"(?:{_SURE_WORD}|(?<![a-z])pwd?)$", name, re.IGNORECASE) is not None


def find_marked_values(text: str, *, is_prose: bool = False) -> Iterator[Span]:
    """Yield the values in a message or a log that their context shows to be secret.

    With `is_prose`, a word after a colon goes on with its sentence, as in "needs a password: set one".
    """
    lowered = text.lower() if text.isascii() else text.encode("ascii", "replace").decode().lower()
    for pattern, hints in _IN_TEXT.items():
        if not (hints := tuple(one for one in hints if one in lowered)):
            continue
        is_whole = len(text) < _LONG_TEXT or pattern == _PRIVATE_KEY
        for region in [(0, len(text))] if is_whole else _find_lines(lowered, hints):
            for begin, end in _find_spans(text, pattern, *region):
                if not _continues_sentence(text, begin, end, is_prose=is_prose):
                    yield begin, end


def _find_lines(text: str, hints: Iterable[str]) -> set[Span]:
    lines = set()
    for hint in hints:
        end = 0
        while (at := text.find(hint, end)) >= 0:
            end = text.find("\n", at) + 1 or len(text)
            lines.add((text.rfind("\n", 0, at) + 1, end))
    return lines


def _continues_sentence(text: str, begin: int, end: int, *, is_prose: bool) -> bool:
    if not _AFTER_COLON.search(text, max(begin - 3, 0), begin):
        return False
    return _CAUSE_WORD.fullmatch(text, begin, end) is not None or bool(
        is_prose
        and _SENTENCE_WORD.fullmatch(text, begin, end)
        and not _IN_QUOTED_LOG.search(text, text.rfind("\n", 0, begin) + 1, begin)
    )


def list_build_ids(option: str) -> list[str]:
    """Return the random-looking words of an option that are a commit or part of a file's path.

    They say which build was tested, so records must keep them, unless their context marks them as secret.
    """
    in_paths = (word for path in _FILE_PATH.findall(option) for word in list_random_words(path))
    return [*_COMMIT.findall(option), *in_paths]


def _find_source_spans(text: str, build_ids: Collection[str]) -> Iterator[Span]:
    for pattern in _IN_SOURCE:
        yield from _find_spans(text, pattern)
    for begin, end in find_random_words(text):
        if not any(one in text[begin:end] for one in build_ids):
            yield begin, end


def redact_source(text: str, build_ids: Collection[str] = ()) -> str:
    """Return a command, a script or a configuration file without its secrets. Placeholders stay."""
    with suppress(ValueError, RecursionError):
        json.loads(text)
        text = redact_configuration(text)
    return replace_spans(text, _find_source_spans(text, build_ids))


def list_secrets(source: str, build_ids: Collection[str] = ()) -> list[str]:
    """Return those values that `redact_source` hides which are long enough to be recognised elsewhere."""
    spans = [*_find_source_spans(source, build_ids)]
    found = [source[begin:end] for begin, end in spans]
    passwords = {source[begin:end] for begin, end in spans if _is_marked_as_password(source, begin)}
    with suppress(ValueError, RecursionError):
        found += _list_json_secrets(json.loads(source), is_secret=False)
    found += [inner for one in found for inner in re.findall(r'(?<=:-)[^{}]+|(?<=")[^\s",]+(?=")', one)]
    # Hiding a word such as "password" everywhere would remove the context of other secrets.
    found = [one for one in found if not re.fullmatch(_WORD, one, re.IGNORECASE)]
    return [one for one in found if len(one) >= (LENGTH_MIN if one in passwords else _DISTINCT_LENGTH_MIN)]


def _is_marked_as_password(source: str, begin: int) -> bool:
    """Return whether the value at `begin` is a password for certain, so that even a short one is a secret."""
    line = source[max(source.rfind("\n", 0, begin) + 1, begin - 200) : begin]
    return not line.lstrip().startswith(("#", "-- ")) and _BEFORE_PASSWORD.search(line) is not None


def list_assigned_secrets(variables: Iterable[tuple[str, object]]) -> list[str]:
    """Return the secrets among settings or variables: whole values by their names, and parts by context."""
    found = []
    for name, value in variables:
        build_ids = [*list_build_ids(name), *list_build_ids(str(value))]  # `--upgrade-to` may have no name
        found += [str(value)] if has_secret_name(name) else list_secrets(str(value), build_ids)
        found += list_secrets(shlex.quote(f"{name}={value}"), build_ids)
    return found


def list_dotenv_secrets(text: str) -> list[str]:
    """Return all values of a `.env` file, and the secrets within them, such as the password in a URL."""
    assignment = (
        r"""(?m)^[ \t]*(?:export[ \t]+)?[\w.-]+[ \t]*[=:][ \t]*(?:"((?:[^"\\]|\\.)*)"|'([^']*)'|(.*))"""
    )
    values = []
    for double_quoted, single_quoted, bare in re.findall(assignment, text):
        unescaped = re.sub(r"\\(.)", lambda one: "\n" if one[1] == "n" else one[1], double_quoted)
        values += [double_quoted, unescaped, single_quoted, re.sub(r"\s+#.*", "", bare).strip()]
    return [*filter(None, values), *list_secrets(text)]


def list_inherited_secrets(environment: Mapping[str, str]) -> list[str]:
    """Return the secrets of a shell's environment. Commits and paths stay, because they name the build."""
    named = [value for name, value in environment.items() if re.search(rf"{_WORD}$", name, re.IGNORECASE)]
    in_urls = [one for value in environment.values() for one in re.findall(_URL_PASSWORD, value)]
    # The name of a test may have a parameter that looks random.
    values = (value for name, value in environment.items() if name != "PYTEST_CURRENT_TEST")
    random = [one for value in values for one in _list_random_parts(value)]
    passwords = [*in_urls, *(value for name, value in environment.items() if is_password_name(name))]
    found = (*named, *in_urls, *random)
    return [one for one in found if len(one) >= (LENGTH_MIN if one in passwords else _DISTINCT_LENGTH_MIN)]


def _list_random_parts(value: str) -> list[str]:
    """Return a value if it is one random word, and the random words in it, such as the key in a URL."""
    rest = _COMMIT.sub(" ", re.sub(r"sha256:\w+", " ", _INHERITED_PATH.sub(" ", value)))
    whole = [value] if rest == value and not re.search(r"\s|://", value) else []
    return list_random_words(rest) + [
        word
        for word in (*whole, *re.findall(r"[\w+-]+", rest))
        if len(word) >= _RANDOM_LENGTH_MIN
        and len(_CHANGE_OF_CLASS.findall(word)) >= max(_CHANGES_MIN, len(word) // 8)
    ]


def list_request_secrets(text: str) -> list[str]:
    """Return the marked values in a scripted test's request or its result, such as `set('password', 'X')`."""
    spans = [*find_marked_values(text), *_find_spans(text, rf"""{_SURE_WORD}["'], b?(?:{_QUOTED})""")]
    values = (text[begin:end] for begin, end in spans)
    return [part for value in values for part in (value, re.sub(r"^(?:Bearer|Basic|Token) ", "", value))]


def list_quoted_secrets(code: str) -> list[str]:
    """Return the strings that a program assigns to names of secrets, and the passwords in its URLs."""
    patterns = (rf"{_WORD}{_ASSIGNED}b?(?:{_QUOTED})", _URL_PASSWORD)
    code = _NAME_OF_DATA.sub("", code)
    found = (code[begin:end] for one in patterns for begin, end in _find_spans(code, one))
    return [one for one in found if len(one) >= _DISTINCT_LENGTH_MIN]


def _list_json_secrets(value: Any, *, is_secret: bool) -> Iterator[str]:
    if isinstance(value, dict | list):
        for name, one in value.items() if isinstance(value, dict) else (("", one) for one in value):
            yield from _list_json_secrets(one, is_secret=is_secret or bool(_NAME.search(name)))
    elif is_secret and isinstance(value, str):
        yield value


def _find_spans(text: str, pattern: str, *region: int) -> Iterator[Span]:
    for match in re.compile(pattern, re.IGNORECASE | re.MULTILINE).finditer(text, *region):
        is_saved_path = _IN_SAVE_TABLE.search(text, max(match.start() - 200, 0), match.start())
        if match.lastindex and not is_saved_path and not _NO_SECRET.fullmatch(match[match.lastindex]):
            yield match.span(match.lastindex)


def replace_spans(text: str, spans: Iterable[Span], *, keeps_lines: bool = False) -> str:
    """Put `HIDDEN` in place of each span. With `keeps_lines`, the line breaks within a span stay."""
    parts, position = [], 0
    for begin, end in merge_spans(spans):
        parts += [text[position:begin], HIDDEN, "\n" * text.count("\n", begin, end) if keeps_lines else ""]
        position = end
    return "".join(parts) + text[position:]


def merge_spans(spans: Iterable[Span]) -> list[Span]:
    """Return the spans in order, with those that overlap joined."""
    merged: list[Span] = []
    for begin, end in sorted(spans):
        if merged and begin < merged[-1][1]:
            merged[-1] = merged[-1][0], max(merged[-1][1], end)
        else:
            merged.append((begin, end))
    return merged
