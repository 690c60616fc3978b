"""Generation of a certificate authority (CA) and of the agents' certificates.

A server's certificate is issued for `server.DATACENTER.DOMAIN`. Its holder can act as a server and read all
state.

Source: Consul, tlsutil/generate.go.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

COMMON_NAME_MAX = 64
"""X.509's length limit for a common name. Truncation is harmless: only the alternative names are verified."""

CLOCK_SKEW = timedelta(minutes=5)
"""How far certificates are backdated, to tolerate clocks that are behind."""

Pair = tuple[bytes, bytes]
"""A certificate and its key, in PEM."""


class InvalidCertificateAuthority(ValueError):
    """The CA's certificate or key is unreadable or unsupported, or they do not match."""


def make_certificate_authority(name: str, days: int, domains: Sequence[str] = ()) -> Pair:
    """Create a self-signed certificate authority (CA), and return its certificate and private key.

    If `domains` is not empty, the CA may issue certificates only for those domains (X.509 name constraints).
    """
    key = ec.generate_private_key(ec.SECP256R1())
    serial = x509.random_serial_number()
    subject = _make_x509_name(name or f"Consul Agent CA {serial}")
    builder = _make_certificate_builder(subject, subject, key.public_key(), serial, days)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    builder = builder.add_extension(_make_key_usage(is_authority=True), critical=True)
    own = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    builder = builder.add_extension(
        x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(own), critical=False
    )
    if domains:
        permitted = [x509.DNSName(domain) for domain in domains]
        builder = builder.add_extension(x509.NameConstraints(permitted, None), critical=True)
    return _encode_certificate_and_key(builder.sign(key, hashes.SHA256()), key)


def make_certificate(
    authority: Pair, name: str, days: int, dns: Sequence[str], addresses: Sequence[str], *, both_ways: bool
) -> Pair:
    """Issue a certificate for these DNS names and IP addresses, signed by `authority`.

    With `both_ways`, the certificate is marked for both server and client authentication (extended key
    usage). Raises InvalidCertificateAuthority, or ValueError for an invalid name or address.
    """
    signer, signer_key = _load_ca_certificate_and_key(authority)
    key = ec.generate_private_key(ec.SECP256R1())
    builder = _make_certificate_builder(
        _make_x509_name(name), signer.subject, key.public_key(), x509.random_serial_number(), days
    )
    builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
    builder = builder.add_extension(_make_key_usage(is_authority=False), critical=True)
    builder = builder.add_extension(
        x509.AuthorityKeyIdentifier.from_issuer_public_key(signer_key.public_key()), critical=False
    )
    names = [x509.DNSName(one) for one in dict.fromkeys(dns)]
    ips = [x509.IPAddress(ipaddress.ip_address(one)) for one in dict.fromkeys(addresses)]
    builder = builder.add_extension(x509.SubjectAlternativeName([*names, *ips]), critical=False)
    if both_ways:
        usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
    return _encode_certificate_and_key(builder.sign(signer_key, hashes.SHA256()), key)


def _load_ca_certificate_and_key(
    pair: Pair,
) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey]:
    try:
        certificate = x509.load_pem_x509_certificate(pair[0])
        key = load_pem_private_key(pair[1], password=None)
    except (ValueError, TypeError) as error:
        raise InvalidCertificateAuthority(f"it cannot be read: {error}") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
        raise InvalidCertificateAuthority("its key is neither an RSA nor an elliptic-curve key")
    if key.public_key() != certificate.public_key():
        raise InvalidCertificateAuthority("the key does not match the certificate")
    return certificate, key


def _make_certificate_builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, serial: int, days: int
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(serial)
        .not_valid_before(now - CLOCK_SKEW)
        .not_valid_after(now + timedelta(days=days))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _make_x509_name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name[:COMMON_NAME_MAX])])


def _make_key_usage(*, is_authority: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        key_encipherment=not is_authority,
        content_commitment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _encode_certificate_and_key(certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> Pair:
    encoded = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    return certificate.public_bytes(Encoding.PEM), encoded
