"""What an agent is told about TLS, and what Python's `ssl` makes of it.

There are two doors: the server port, for other agents (`tls.internal_rpc`), and the HTTPS API (`tls.https`).
Each has settings of its own; what it is not told it takes from `tls.defaults`.

Source: Consul, tlsutil/config.go, agent/config (`buildTLSConfig`, `applyDeprecatedTLSConfig`).
"""

from __future__ import annotations

import ssl
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any

VERSIONS = {
    "": ssl.TLSVersion.TLSv1_2,
    "TLS_AUTO": ssl.TLSVersion.TLSv1_2,
    "TLSv1_0": ssl.TLSVersion.TLSv1,
    "TLSv1_1": ssl.TLSVersion.TLSv1_1,
    "TLSv1_2": ssl.TLSVersion.TLSv1_2,
    "TLSv1_3": ssl.TLSVersion.TLSv1_3,
    # As they were called before Consul 1.12.
    "tls10": ssl.TLSVersion.TLSv1,
    "tls11": ssl.TLSVersion.TLSv1_1,
    "tls12": ssl.TLSVersion.TLSv1_2,
    "tls13": ssl.TLSVersion.TLSv1_3,
}

CIPHERS = {
    f"TLS_ECDHE_{key}_WITH_{cipher}": f"ECDHE-{key}-{name}"
    for key in ("ECDSA", "RSA")
    for cipher, name in (
        ("AES_128_GCM_SHA256", "AES128-GCM-SHA256"),
        ("AES_256_GCM_SHA384", "AES256-GCM-SHA384"),
        ("CHACHA20_POLY1305_SHA256", "CHACHA20-POLY1305"),
        ("AES_128_CBC_SHA", "AES128-SHA"),
        ("AES_256_CBC_SHA", "AES256-SHA"),
    )
}
"""OpenSSL's names of the suites that Consul takes. Those of TLS 1.3 are not chosen."""


class BrokenTls(ValueError):
    """These settings or files cannot be used: the text names them."""


@dataclass(frozen=True, kw_only=True)
class Door:
    """The settings of one of the two."""

    ca_file: str = ""
    """Whose certificates are good: one file, or the files of a folder."""
    ca_path: str = ""
    cert_file: str = ""
    """Our own."""
    key_file: str = ""
    verify_incoming: bool = False
    """Let in who has a good certificate, and nobody else."""
    verify_outgoing: bool = False
    """Speak TLS with others, if theirs is good."""
    tls_min_version: str = ""
    tls_cipher_suites: str = ""
    """Between commas."""


@dataclass(frozen=True, kw_only=True)
class TlsConfig:
    """Of both."""

    internal_rpc: Door = field(default_factory=Door)
    verify_server_hostname: bool = False
    """Take nobody for a server whose certificate is not for server.DATACENTER.DOMAIN."""
    https: Door = field(default_factory=Door)


def read(take: Callable[[str, Any], Any]) -> TlsConfig:
    """`take(key, default)` gives the value of a key in the configuration. Raises BrokenTls."""
    defaults = {one.name: take(f"tls.defaults.{one.name}", None) for one in fields(Door)}

    def door(called: str) -> Door:
        given = {}
        for name, default in defaults.items():
            value = take(f"tls.{called}.{name}", default)
            if value is not None:
                given[name] = value
        made = Door(**given)
        if made.tls_min_version not in VERSIONS:
            raise BrokenTls(f"tls.{called}.tls_min_version: {made.tls_min_version!r} is none of {_VERSIONS}")
        for suite in _suites(made):
            if suite not in CIPHERS:
                raise BrokenTls(f"tls.{called}.tls_cipher_suites: {suite!r} is none of {', '.join(CIPHERS)}")
        return made

    by_name = bool(take("tls.internal_rpc.verify_server_hostname", False))
    return TlsConfig(internal_rpc=door("internal_rpc"), verify_server_hostname=by_name, https=door("https"))


_VERSIONS = ", ".join(name for name in VERSIONS if name.startswith("TLS"))


def _suites(door: Door) -> list[str]:
    return [suite.strip() for suite in door.tls_cipher_suites.split(",") if suite.strip()]


# --- Files to contexts


class Contexts:
    """What connections are made with. Certificates are read once, here."""

    def __init__(self, config: TlsConfig) -> None:
        """Raises BrokenTls."""
        rpc, https = config.internal_rpc, config.https
        self.rpc_demanded = rpc.verify_incoming
        """Whether other agents are let in by TLS alone."""
        self.names_demanded = config.verify_server_hostname
        for called, door in (("internal_rpc", rpc), ("https", https)):
            if door.verify_incoming and not (door.ca_file or door.ca_path):
                raise BrokenTls(
                    f"tls.{called}.verify_incoming: no CA certificates were provided (ca_file, ca_path)"
                )
            if door.verify_incoming and not (door.cert_file and door.key_file):
                raise BrokenTls(
                    f"tls.{called}.verify_incoming: needs a certificate, too (cert_file, key_file)"
                )
        self.rpc_in = _incoming(rpc, "internal_rpc")
        """None: there is no certificate, and so no TLS."""
        self.expires = None if self.rpc_in is None else _expiry(rpc.cert_file)
        """Of the RPC certificate, in seconds since the Unix epoch."""
        self.https = _incoming(https, "https")
        self.rpc_out: ssl.SSLContext | None = None
        """None: other agents are asked without TLS."""
        if rpc.verify_outgoing or config.verify_server_hostname:
            if not (rpc.ca_file or rpc.ca_path):
                raise BrokenTls(
                    "tls.internal_rpc.verify_outgoing: no CA certificates were provided (ca_file, ca_path)"
                )
            self.rpc_out = _context(rpc, "internal_rpc", ssl.PROTOCOL_TLS_CLIENT)
            self.rpc_out.check_hostname = config.verify_server_hostname


def _expiry(cert_file: str) -> float | None:
    from cryptography import x509  # slow to import, and most agents have no certificate

    try:
        return x509.load_pem_x509_certificate(Path(cert_file).read_bytes()).not_valid_after_utc.timestamp()
    except (OSError, ValueError):  # OpenSSL accepts more, and a metric is no reason to refuse it
        return None


def _incoming(door: Door, called: str) -> ssl.SSLContext | None:
    if not (door.cert_file and door.key_file):
        return None
    context = _context(door, called, ssl.PROTOCOL_TLS_SERVER)
    if door.verify_incoming:
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def _context(door: Door, called: str, protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = VERSIONS[door.tls_min_version]
    context.hostname_checks_common_name = False
    suites = _suites(door)
    if suites:
        context.set_ciphers(":".join(CIPHERS[suite] for suite in suites))
    for path in _authorities(door, called):
        try:
            context.load_verify_locations(path)
        except OSError as error:  # ssl.SSLError is one
            raise _unreadable(f"tls.{called}.ca_file", path, error) from None
    if door.cert_file and door.key_file:
        try:
            context.load_cert_chain(door.cert_file, door.key_file, password=_no_passphrase)
        except OSError as error:
            files = f"{door.cert_file}, {door.key_file}"
            raise _unreadable(f"tls.{called}.cert_file, key_file", files, error) from None
    return context


def _authorities(door: Door, called: str) -> Iterator[str]:
    if door.ca_file:
        yield door.ca_file
    elif door.ca_path:
        files = sorted(str(path) for path in Path(door.ca_path).rglob("*") if path.is_file())
        if not files:
            raise BrokenTls(f"tls.{called}.ca_path: there are no files in {door.ca_path}")
        yield from files


def _unreadable(key: str, files: str, error: OSError) -> BrokenTls:
    why = (
        (error.reason or "").lower().replace("_", " ") if isinstance(error, ssl.SSLError) else error.strerror
    )
    return BrokenTls(f"{key}: {files}: {why or 'no certificate, or no key of it'}")


def _no_passphrase() -> str:
    """Else OpenSSL would ask whoever sits at the terminal."""
    raise BrokenTls("tls: a key with a passphrase cannot be used")
