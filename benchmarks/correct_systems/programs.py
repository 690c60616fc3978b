"""The systems of the benchmark, and how each is installed."""

from __future__ import annotations

import shutil
import tomllib
from dataclasses import dataclass
from pathlib import Path

from benchmarks.known_bugs.releases import (
    CACHE,
    Release,
    Source,
    conda_source,
    debian_source,
    npm_source,
    pypi_source,
)

WORK = CACHE.with_name("correct-systems")
SYSTEMS = Path(__file__).with_name("systems")
SYSTEM_FILE = "system.toml"

_PSYCOPG = "psycopg2-binary==2.9.13"


@dataclass(frozen=True, slots=True)
class Program(Release):
    """A published program, which is installed beside a copy of its system file."""

    source: Source
    work: Path = WORK
    systems: Path = SYSTEMS

    @property
    def directory(self) -> Path:
        return self.work / self.name

    @property
    def options(self) -> list[str]:
        return [f"--system={self.directory / SYSTEM_FILE}"]

    @property
    def original_file(self) -> Path:
        return self.systems / self.system / SYSTEM_FILE

    def list_dependencies(self) -> list[str]:
        """Return the names of the services that have a preset."""
        services = tomllib.loads(self.original_file.read_text()).get("service", {})
        return [name for name, service in services.items() if "preset" in service]

    def install(self) -> None:
        """Install the program unless it is there, and copy its files. Raises InstallError."""
        Release.install(self)
        shutil.copytree(self.original_file.parent, self.directory, dirs_exist_ok=True)

    @property
    def _source(self) -> Source:
        return self.source


PROGRAMS = (
    Program("parse-server", "9.10.0", npm_source("parse-server", "parse-server")),
    Program(
        "powerdns",
        "4.7.3",
        debian_source(
            "usr/sbin/pdns_server",
            "pdns-server",
            "pdns-backend-mysql",
            libraries=["libboost-program-options1.74.0", "libluajit-5.1-2", "libsodium23"],
        ),
    ),
    Program("gitea", "1.25.5", conda_source("gitea", "bin/gitea")),
    Program("kinto", "26.5.0", pypi_source("kinto[postgresql,redis]", "kinto", _PSYCOPG)),
    Program("synapse", "1.163.2", pypi_source("matrix-synapse", "synapse_homeserver", _PSYCOPG)),
    Program("vault", "2.0.1", conda_source("vault", "bin/vault")),
    Program(
        "webdis",
        "0.1.9+dfsg",
        debian_source(
            "usr/bin/webdis",
            "webdis",
            libraries=["libb64-0d", "libevent-2.1-7", "libhiredis0.14", "libjansson4"],
        ),
    ),
    Program("flower", "2.2.0", pypi_source("flower", "celery", "celery[redis]==5.7.0")),
    Program("etcd", "3.4.23", debian_source("usr/bin/etcd", "etcd-server")),
    Program("mongodb", "8.3.7", conda_source("mongodb", "bin/mongod", "pymongo==4.18.2")),
)
