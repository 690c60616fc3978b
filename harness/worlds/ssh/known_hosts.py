"""Looks up a host in known_hosts files, whose format is in sshd(8).

paramiko's own reader fails on `@cert-authority` and `@revoked`, and does not match wildcards.
"""

from __future__ import annotations

import base64
import hmac
import os
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from splitbrain.harness.limits import LimitExceeded
from splitbrain.harness.support.text_files import UnsupportedEncoding, read_text
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.ssh.host import Host
from splitbrain.harness.worlds.ssh.ssh_config import matches_patterns


@dataclass
class KnownKeys:
    """The keys that the known_hosts files list for one host.

    Each key is a pair of its type and its bytes in SSH's wire format.
    """

    plain: list[tuple[str, bytes]] = field(default_factory=list)
    authorities: list[tuple[str, bytes]] = field(default_factory=list)
    revoked: list[tuple[str, bytes]] = field(default_factory=list)

    def is_certificate_trusted(self, certificate: bytes, host: Host) -> bool:
        """Return whether `certificate` is currently valid for the host, and signed by a trusted authority."""
        from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
        from cryptography.hazmat.primitives import serialization

        kind = certificate[4 : 4 + int.from_bytes(certificate[:4])]
        try:
            parsed = serialization.load_ssh_public_identity(kind + b" " + base64.b64encode(certificate))
            if not isinstance(parsed, serialization.SSHCertificate):
                return False
            parsed.verify_cert_signature()
        except (ValueError, InvalidSignature, UnsupportedAlgorithm):
            return False
        form = serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH
        signer = base64.b64decode(parsed.signature_key().public_bytes(*form).split()[1])
        principals = [one.decode(errors="replace") for one in parsed.valid_principals]
        return (
            parsed.type is serialization.SSHCertificateType.HOST
            and any(signer == blob for _, blob in self.authorities)
            and not self.is_revoked(signer)
            and parsed.valid_after <= time.time() < parsed.valid_before
            and not parsed.critical_options
            and (not principals or (host.key_alias or host.hostname) in principals)
        )

    def is_revoked(self, key: bytes) -> bool:
        return any(key == blob for _, blob in self.revoked)


def format_host_name(host: Host) -> str:
    """Return the name under which known_hosts files list the host."""
    return host.key_alias or (host.hostname if host.port == 22 else f"[{host.hostname}]:{host.port}")


def load_host_keys(host: Host) -> KnownKeys:
    """Read the known_hosts files, and return the keys that they list for the host.

    As in ssh, unreadable files and malformed lines are skipped. Raises SetupError.
    """
    keys = KnownKeys()
    lists = {"": keys.plain, "@cert-authority": keys.authorities, "@revoked": keys.revoked}
    name = format_host_name(host)
    for file in host.known:
        try:
            lines = read_text(Path(os.path.expanduser(file))).splitlines()
        except OSError:
            continue
        except (UnsupportedEncoding, LimitExceeded) as error:  # the file may revoke a key
            raise SetupError(str(error)) from error
        for words in map(str.split, lines):
            marker = words.pop(0) if words and words[0].startswith("@") else ""
            if len(words) < 3 or words[0].startswith("#") or marker not in lists:
                continue
            with suppress(ValueError):
                # For a marked line, ssh also tries the name without its port.
                if _matches_host_patterns(name, words[0]) or (
                    marker and _matches_host_patterns(host.hostname, words[0])
                ):
                    lists[marker].append((words[1], base64.b64decode(words[2], validate=True)))
    return keys


def _matches_host_patterns(name: str, patterns: str) -> bool:
    if patterns.startswith("|1|"):
        salt, digest = map(base64.b64decode, patterns[3:].split("|"))
        return hmac.digest(salt, name.encode(), "sha1") == digest
    return matches_patterns(name.lower(), patterns.lower().split(","))
