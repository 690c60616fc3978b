"""Certificates for test clusters. Their keys derive from their names, so they protect nothing.

They use Ed25519, whose signatures have a fixed size. Every handshake then has the same length, which keeps a
simulated run deterministic although OpenSSL draws real random numbers.
"""

from __future__ import annotations

import ssl
import tempfile
from datetime import UTC, datetime
from functools import cache, lru_cache
from hashlib import sha256

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

AUTHORITY = "splitbrain test CA"


@lru_cache
def issue_certificate(name: str, serial: int = 1, issuer: str = AUTHORITY, *, expired: bool = False) -> bytes:
    """Return a certificate for the host `name`, in PEM. If `name` is `issuer`, it is that CA's own."""
    builder = x509.CertificateBuilder(
        issuer_name=x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, issuer)]),
        subject_name=x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]),
        public_key=_derive_key(name).public_key(),
        serial_number=serial,
        not_valid_before=datetime(1990, 1, 1, tzinfo=UTC),
        not_valid_after=datetime(1991 if expired else 2200, 1, 1, tzinfo=UTC),
    ).add_extension(x509.BasicConstraints(ca=name == issuer, path_length=None), critical=True)
    if name != issuer:
        builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
    return builder.sign(_derive_key(issuer), None).public_bytes(Encoding.PEM)


def format_private_key(name: str) -> bytes:
    """Return the key of all certificates for `name`, in PEM."""
    return _derive_key(name).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


@cache
def make_client_context(
    name: str | None, issuer: str = AUTHORITY, *, expired: bool = False
) -> ssl.SSLContext:
    """Return a context that trusts `AUTHORITY`, and presents a certificate for `name` unless that is None."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(cadata=issue_certificate(AUTHORITY).decode())
    if name is not None:
        with tempfile.NamedTemporaryFile(buffering=0) as file:  # `ssl` loads keys only from files
            file.write(issue_certificate(name, 1, issuer, expired=expired) + format_private_key(name))
            context.load_cert_chain(file.name)
    return context


def _derive_key(name: str) -> Ed25519PrivateKey:
    return Ed25519PrivateKey.from_private_bytes(sha256(name.encode()).digest())
