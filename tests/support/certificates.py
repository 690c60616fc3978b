"""A certificate authority for the tests of TLS."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from splitbrain.impl.tls.certificates import Pair, make_certificate, make_certificate_authority
from splitbrain.impl.tls.settings import ProtocolTlsConfig, TlsConfig


class Authority:
    """One that signs, and files of its certificates."""

    def __init__(self, directory: Path, name: str) -> None:
        self._directory = directory / name
        self._directory.mkdir()
        self._pair: Pair = make_certificate_authority(name, 10)
        self.file = str(self._directory / "ca.pem")
        Path(self.file).write_bytes(self._pair[0])

    def sign(self, name: str, days: int = 10, addresses: tuple[str, ...] = ()) -> tuple[str, str]:
        """The files of a certificate for this name, and of its key."""
        made = make_certificate(self._pair, name, days, [name], addresses, both_ways=True)
        paths = [self._directory / f"{name}-{days}{suffix}.pem" for suffix in ("", "-key")]
        for path, data in zip(paths, made, strict=True):
            path.write_bytes(data)
        return str(paths[0]), str(paths[1])

    def door(self, name: str, days: int = 10, **settings: Any) -> ProtocolTlsConfig:
        certificate, key = self.sign(name, days)
        return ProtocolTlsConfig(ca_file=self.file, cert_file=certificate, key_file=key, **settings)

    def mutual(self, name: str = "server.dc1.consul", days: int = 10) -> TlsConfig:
        """As an operator has it who leaves no door open."""
        door = self.door(name, days, verify_incoming=True, verify_outgoing=True)
        return TlsConfig(internal_rpc=door, verify_server_hostname=True)
