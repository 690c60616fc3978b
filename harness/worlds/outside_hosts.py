"""Finds the hosts outside a run that a service's variables name, such as the database in `DATABASE_URL`.

Rules
-----
1. A host counts in any variable if its form is unmistakable: in a URL or a connection string, as an IP
   address, or as a domain name with a port or a common ending.
2. Any other name counts only if its variable or option is called a host, as `PGHOST` and `--redis-addr` are.
3. Only hosts are returned, never other parts of a value. In a variable or an option that is called a
   password, only URLs and connection strings count. Some URLs have a token in the place of the host, so a
   name that ends like a token is none.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable, Iterator, Mapping

_VALUE_LENGTH_MAX = 1 << 16
_SCHEME = re.compile(r"(?<![a-z0-9+.-])([a-z][a-z0-9+.-]*)://", re.IGNORECASE)
_FILE_SCHEME = re.compile("file|unix|sqlite|classpath|memory", re.IGNORECASE)
_WEB_SCHEMES = ("http", "https", "ws", "wss")
_PARAMETERS = re.compile(r"[?&;][\w.]+=")
_LOGIN = re.compile(r"[^\s/?#@:;\[]*:(?!\d+[;,])[^\s/?#]*@")
"""`USER:PASSWORD@`. The password may contain `&` and `;`, which otherwise start a parameter."""
_TOKEN = re.compile(r"(?=[a-z]*\d)[a-z\d]{16}[^.]*$")
_AFTER_LOGIN = re.compile(r"@tcp[46]?\(([^()]+)\)|oracle:\w+:\S{0,200}@/{0,2}([\w.-]+)", re.IGNORECASE)
"""The connection strings of Go's MySQL driver, and of Oracle."""
_ASSIGNMENT = re.compile(
    r"""(?<![\w.-])([\w.-]+)(?: *= *|": *)("[^"]*"|'[^']*'|[^\s;&(){]*)|(?<!\S)--([\w.-]+) +(?!-)(\S+)"""
)
_ENDPOINT = re.compile(r"(?:\[(?P<ipv6>[0-9a-f:.]+)\]|(?P<name>\w[\w.-]{0,252}))(?P<port>(?::\d{1,5})*)")
_HOST_KEY = re.compile(r"(host(name|addr)?|addr(ess)?|endpoint|fqdn)(e?s)?(_?\d+)?$", re.IGNORECASE)
_SERVER_KEY = re.compile(
    "host|addr|server|broker|peer|node|seed|member|source|upstream|backend|connect|join|proxy|url|uri|dsn",
    re.IGNORECASE,
)
"""Names whose value is often an address, but may be a plain word or a number."""
_SECRET_KEY = re.compile("pass|pwd|pw$|secret|token|jwt|key|auth|credential|salt|cookie|login", re.IGNORECASE)
_IGNORED_KEY = re.compile("allowed|cors|no_?proxy|(version|netmask|(?<![a-z])vhost)$", re.IGNORECASE)
_COMMON_ENDING = re.compile(r"\.(com|net|org|io|cloud|internal|local|lan|corp|example|test|invalid)$")


def describe_outside_hosts(
    service: str, variables: Mapping[str, str | None], is_inside: Callable[[str], bool], *, is_closed: bool
) -> list[str]:
    """Return a warning for each host in the service's variables for which `is_inside` is false.

    `is_inside` gets names in lower case, and IP addresses. `is_closed` says whether egress is denied.
    """
    named_by: dict[str, list[str]] = {}
    for name, value in variables.items():
        for host in find_hosts(name, value or ""):
            if not is_inside(host):
                named_by.setdefault(host, []).append(name)
    effect = (
        "egress is denied, so it cannot be reached without --egress=allow"
        if is_closed
        else "egress is allowed, so the run may change its data"
    )
    return [
        f"{service} names the outside host {host} in {', '.join(names)}: {effect}"
        for host, names in named_by.items()
    ]


def find_hosts(name: str, value: str) -> list[str]:
    """Return the hosts in the value of the variable `name`, except for those that mean the machine itself."""
    if _IGNORED_KEY.search(name):
        return []
    value = value[:_VALUE_LENGTH_MAX].strip()
    hosts = [*_find_in_urls(value), *_find_in_setting(name, value)]
    for match in _AFTER_LOGIN.finditer(value):
        hosts += _find_in_setting("host", match[1] or match[2])
    for match in _ASSIGNMENT.finditer(value):
        key = match[1] or match[3]
        is_address = key.lower() in ("server", "source")  # ADO.NET's `Server` and `Data Source`
        if is_address or _HOST_KEY.search(key) or not _is_secret(name):
            hosts += _find_in_setting("host" if is_address else key, match[2] or match[4] or "")
    return [host for host in dict.fromkeys(hosts) if not _is_own_machine(host)]


def _find_in_urls(value: str) -> Iterator[str]:
    pieces = _SCHEME.split(value)
    for scheme, rest in zip(pieces[1::2], pieces[2::2], strict=True):
        if _FILE_SCHEME.search(scheme):
            continue
        url = re.split(r"\s", rest)[0]
        login = _LOGIN.match(url)
        if parameter := _PARAMETERS.search(url, login.end() if login else 0):
            url = url[: parameter.start()]
        authority = re.split("[/?#]", url)[0]
        # Many drivers accept a password with a bare `/` or `@`. On the web, an `@` is often in the path.
        if not (scheme.lower() in _WEB_SCHEMES and _ENDPOINT.fullmatch(authority.lower())):
            authority = url.rpartition("@")[2]
        yield from _find_in_setting("host", re.split(r"""[/?#"')]""", authority)[0])


def _find_in_setting(key: str, value: str) -> Iterator[str]:
    """Yield the hosts in a value that is an address, or a list of addresses."""
    if _is_secret(key) or _IGNORED_KEY.search(key):
        return
    if not re.search("=|://", value) and (login := _LOGIN.match(value)):
        # Only a port tells USER:PASSWORD@HOST from `mailto:`.
        address = value[login.end() :].partition("/")[0]
        value = address if ":" in address and value.count("@") == login[0].count("@") else ""
    for word in re.split(r"[\s,;]+", value.lower()):
        if re.search(r'^-|[={]|://|":', word):
            return  # the rest of a command line, a connection string or a document may be a password
        # Kafka writes ID@HOST:PORT, and SQL Server tcp:HOST.
        match = _ENDPOINT.fullmatch(re.sub(r"^(\d+@|tcp:)", "", word.strip("\"'").rstrip("\"'}")))
        if match is None:
            continue
        host = (match["ipv6"] or match["name"]).rstrip(".")
        if parse_address(host) or _is_host_name(key, host, has_port=bool(match["port"])):
            yield host


def _is_host_name(key: str, name: str, *, has_port: bool) -> bool:
    if not re.search("[a-z][^.]*$", name) or name in ("true", "false", "yes", "no", "none", "auto"):
        return False
    if _TOKEN.search(name):
        return False
    if _HOST_KEY.search(key) or _COMMON_ENDING.search(name):
        return True
    return ("." in name) + has_port + bool(_SERVER_KEY.search(key)) >= 2


def _is_secret(key: str) -> bool:
    return bool(_SECRET_KEY.search(key)) and not _HOST_KEY.search(key)


def _is_own_machine(host: str) -> bool:
    if address := parse_address(host):
        return address.is_loopback or address.is_unspecified
    return "localhost" in (host.rpartition(".")[2], host.partition(".")[0])


def parse_address(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Return the host as an IP address, or None if it is a name."""
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None
