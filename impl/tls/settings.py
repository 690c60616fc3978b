"""An agent's TLS settings, and the `ssl` contexts built from them.

The server RPC port (`tls.internal_rpc`) and the HTTPS API (`tls.https`) have separate settings. Both inherit
unset values from `tls.defaults`.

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
    # The names before Consul 1.12.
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
"""Maps the cipher suites that Consul accepts to OpenSSL's names. TLS 1.3 suites are not configurable."""


class InvalidTlsConfig(ValueError):
    """A TLS setting or file is invalid. The message names it."""


@dataclass(frozen=True, kw_only=True)
class ProtocolTlsConfig:
    """The TLS settings of one protocol: internal RPC or HTTPS."""

    ca_file: str = ""
    """The file of trusted CA certificates. If it is empty, the files in the directory `ca_path` are used."""
    ca_path: str = ""
    cert_file: str = ""
    """This agent's certificate."""
    key_file: str = ""
    verify_incoming: bool = False
    """Whether incoming connections need a client certificate from a trusted CA."""
    verify_outgoing: bool = False
    """Whether outgoing connections use TLS and verify the peer's certificate."""
    tls_min_version: str = ""
    tls_cipher_suites: str = ""
    """A comma-separated list of keys of `CIPHERS`."""


@dataclass(frozen=True, kw_only=True)
class TlsConfig:
    """The TLS settings for internal RPC and for HTTPS."""

    internal_rpc: ProtocolTlsConfig = field(default_factory=ProtocolTlsConfig)
    verify_server_hostname: bool = False
    """Whether a server's certificate must be issued for server.DATACENTER.DOMAIN."""
    https: ProtocolTlsConfig = field(default_factory=ProtocolTlsConfig)


def read_tls_config(take: Callable[[str, Any], Any]) -> TlsConfig:
    """Read and validate the agent's TLS settings. Raises InvalidTlsConfig.

    `take(key, default)` must return the configured value of a key such as "tls.https.cert_file".
    """
    defaults = {one.name: take(f"tls.defaults.{one.name}", None) for one in fields(ProtocolTlsConfig)}

    def read_protocol_config(section: str) -> ProtocolTlsConfig:
        given = {}
        for name, default in defaults.items():
            value = take(f"tls.{section}.{name}", default)
            if value is not None:
                given[name] = value
        made = ProtocolTlsConfig(**given)
        if made.tls_min_version not in VERSIONS:
            raise InvalidTlsConfig(
                f"tls.{section}.tls_min_version: {made.tls_min_version!r} is none of {_VERSIONS}"
            )
        for suite in _list_cipher_suites(made):
            if suite not in CIPHERS:
                raise InvalidTlsConfig(
                    f"tls.{section}.tls_cipher_suites: {suite!r} is none of {', '.join(CIPHERS)}"
                )
        return made

    by_name = bool(take("tls.internal_rpc.verify_server_hostname", False))
    return TlsConfig(
        internal_rpc=read_protocol_config("internal_rpc"),
        verify_server_hostname=by_name,
        https=read_protocol_config("https"),
    )


_VERSIONS = ", ".join(name for name in VERSIONS if name.startswith("TLS"))


def _list_cipher_suites(settings: ProtocolTlsConfig) -> list[str]:
    return [suite.strip() for suite in settings.tls_cipher_suites.split(",") if suite.strip()]


# --- Files to contexts


class TlsContexts:
    """The SSL contexts for an agent's connections. The constructor reads the certificate files."""

    def __init__(self, config: TlsConfig) -> None:
        """Load the certificates and build the SSL contexts. Raises InvalidTlsConfig."""
        rpc, https = config.internal_rpc, config.https
        self.is_rpc_tls_required = rpc.verify_incoming
        """Whether incoming RPC connections must use TLS."""
        self.verifies_server_hostname = config.verify_server_hostname
        for section, settings in (("internal_rpc", rpc), ("https", https)):
            if settings.verify_incoming and not (settings.ca_file or settings.ca_path):
                raise InvalidTlsConfig(
                    f"tls.{section}.verify_incoming: no CA certificates were provided (ca_file, ca_path)"
                )
            if settings.verify_incoming and not (settings.cert_file and settings.key_file):
                raise InvalidTlsConfig(
                    f"tls.{section}.verify_incoming: needs a certificate, too (cert_file, key_file)"
                )
        self.rpc_in = _make_server_context(rpc, "internal_rpc")
        """The context for incoming RPC connections; None if there is no certificate."""
        self.expires = None if self.rpc_in is None else _read_certificate_expiry(rpc.cert_file)
        """When the RPC certificate expires, in seconds since the Unix epoch."""
        self.https = _make_server_context(https, "https")
        self.rpc_out: ssl.SSLContext | None = None
        """The context for outgoing RPC connections; None if they do not use TLS."""
        if rpc.verify_outgoing or config.verify_server_hostname:
            if not (rpc.ca_file or rpc.ca_path):
                raise InvalidTlsConfig(
                    "tls.internal_rpc.verify_outgoing: no CA certificates were provided (ca_file, ca_path)"
                )
            self.rpc_out = _make_ssl_context(rpc, "internal_rpc", ssl.PROTOCOL_TLS_CLIENT)
            self.rpc_out.check_hostname = config.verify_server_hostname


def _read_certificate_expiry(cert_file: str) -> float | None:
    from cryptography import x509  # slow to import, and most agents have no certificate

    try:
        return x509.load_pem_x509_certificate(Path(cert_file).read_bytes()).not_valid_after_utc.timestamp()
    except (OSError, ValueError):  # OpenSSL accepts more formats, and only a metric needs this.
        return None


def _make_server_context(settings: ProtocolTlsConfig, section: str) -> ssl.SSLContext | None:
    if not (settings.cert_file and settings.key_file):
        return None
    context = _make_ssl_context(settings, section, ssl.PROTOCOL_TLS_SERVER)
    context.num_tickets = 1  # OpenSSL sends two, and parses the client's certificate again for each.
    if settings.verify_incoming:
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def _make_ssl_context(settings: ProtocolTlsConfig, section: str, protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = VERSIONS[settings.tls_min_version]
    context.hostname_checks_common_name = False
    suites = _list_cipher_suites(settings)
    if suites:
        context.set_ciphers(":".join(CIPHERS[suite] for suite in suites))
    for path in _list_ca_files(settings, section):
        try:
            context.load_verify_locations(path)
        except OSError as error:  # This includes ssl.SSLError.
            raise _make_file_error(f"tls.{section}.ca_file", path, error) from None
    if settings.cert_file and settings.key_file:
        try:
            context.load_cert_chain(settings.cert_file, settings.key_file, password=_refuse_encrypted_key)
        except OSError as error:
            files = f"{settings.cert_file}, {settings.key_file}"
            raise _make_file_error(f"tls.{section}.cert_file, key_file", files, error) from None
    return context


def _list_ca_files(settings: ProtocolTlsConfig, section: str) -> Iterator[str]:
    if settings.ca_file:
        yield settings.ca_file
    elif settings.ca_path:
        files = sorted(str(path) for path in Path(settings.ca_path).rglob("*") if path.is_file())
        if not files:
            raise InvalidTlsConfig(f"tls.{section}.ca_path: there are no files in {settings.ca_path}")
        yield from files


def _make_file_error(key: str, files: str, error: OSError) -> InvalidTlsConfig:
    why = (
        (error.reason or "").lower().replace("_", " ") if isinstance(error, ssl.SSLError) else error.strerror
    )
    return InvalidTlsConfig(f"{key}: {files}: {why or 'no certificate, or no matching key'}")


def _refuse_encrypted_key() -> str:
    """Raise InvalidTlsConfig, because private keys with a passphrase are not supported.

    This is OpenSSL's password callback. Without one, OpenSSL would prompt for the passphrase on the terminal.
    """
    raise InvalidTlsConfig("tls: a key with a passphrase cannot be used")
