"""`proconsul tls`: create a certificate authority, and certificates for agents.

The files get Consul's names and are written to the current directory.

Source: Consul, command/tls.
"""

from __future__ import annotations

import os
from pathlib import Path

from splitbrain.impl.commands._base import Arguments, Command, CommandFailed, Flag, InvalidUsage, print_line

DOMAIN = "#DOMAIN#"
"""The placeholder in file names for the value of -domain."""

FILES_MAX = 10_000

WARNING = (
    "==> WARNING: keep this key on servers only. Any machine that has it can join as a server,"
    "\n    and then receives a copy of all data, including every secret."
)


def _create_ca_files(arguments: Arguments) -> None:
    from splitbrain.impl.tls.certificates import make_certificate_authority

    arguments.require_positional_arguments(0)
    domain = arguments["domain"]
    _validate_days_flag(arguments)
    if arguments["additional-name-constraint"] and not arguments["name-constraint"]:
        raise InvalidUsage("-additional-name-constraint requires -name-constraint")
    allowed = (
        [*arguments["additional-name-constraint"], domain, "localhost"]
        if arguments["name-constraint"]
        else []
    )
    certificate, key = Path(f"{domain}-agent-ca.pem"), Path(f"{domain}-agent-ca-key.pem")
    for path in (certificate, key):
        if path.exists():
            raise CommandFailed(f"{path} already exists.")
    made = make_certificate_authority(arguments["common-name"], arguments["days"], allowed)
    _write_new_file(certificate, made[0], 0o644)
    _write_new_file(key, made[1], 0o600)


def _create_certificate_files(arguments: Arguments) -> None:
    from splitbrain.impl.tls.certificates import InvalidCertificateAuthority, make_certificate

    arguments.require_positional_arguments(0)
    kinds = [kind for kind in ("server", "client", "cli") if arguments[kind]]
    if len(kinds) != 1:
        raise InvalidUsage("give exactly one of -server, -client and -cli")
    (kind,) = kinds
    if arguments["node"] and kind != "server":
        raise InvalidUsage("-node requires -server")
    _validate_days_flag(arguments)
    datacenter, domain = arguments["dc"], arguments["domain"]
    name = f"{kind}.{datacenter}.{domain}"
    names = [*arguments["additional-dnsname"], name, "localhost"]
    if arguments["node"]:
        names.insert(0, f"{arguments['node']}.{name}")
    addresses = [*arguments["additional-ipaddress"], *(["127.0.0.1"] if kind != "cli" else [])]
    authority = [Path(arguments[flag].replace(DOMAIN, domain)) for flag in ("ca", "key")]
    try:
        files = authority[0].read_bytes(), authority[1].read_bytes()
    except OSError as error:
        raise CommandFailed(f"cannot read the CA: {error.filename}: {error.strerror}") from None
    if kind == "server":
        print_line(WARNING)
    print_line(f"==> Using {authority[0]} and {authority[1]}")
    try:
        made = make_certificate(files, name, arguments["days"], names, addresses, both_ways=kind != "cli")
    except InvalidCertificateAuthority as error:
        raise CommandFailed(f"{authority[0]}, {authority[1]}: {error}") from None
    except ValueError as error:
        raise CommandFailed(f"-additional-dnsname, -additional-ipaddress: {error}") from None
    stem = _find_unused_file_stem(f"{datacenter}-{kind}-{domain}")
    _write_new_file(Path(f"{stem}.pem"), made[0], 0o644)
    _write_new_file(Path(f"{stem}-key.pem"), made[1], 0o600)


def _validate_days_flag(arguments: Arguments) -> None:
    if arguments["days"] < 1:
        raise InvalidUsage(f"-days: {arguments['days']} is less than 1")


def _find_unused_file_stem(prefix: str) -> str:
    for number in range(FILES_MAX):
        stem = f"{prefix}-{number}"
        if not Path(f"{stem}.pem").exists() and not Path(f"{stem}-key.pem").exists():
            return stem
    raise CommandFailed(f"all file names from {prefix}-0.pem on are taken")


def _write_new_file(path: Path, data: bytes, mode: int) -> None:
    """Write `data` to a new file. Raises CommandFailed if the file exists or cannot be written.

    The file has the permissions `mode` from its creation, so other users can never read a private key.
    """
    try:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
            file.write(data)
    except OSError as error:
        raise CommandFailed(f"{path}: {error.strerror}") from None
    print_line(f"==> Saved {path}")


DAYS = "Days until the certificate expires."

COMMANDS = (
    Command("tls", "Make certificates for agents"),
    Command("tls ca", "Create a certificate authority (CA)"),
    Command(
        "tls ca create",
        "Create a CA that signs certificates",
        _create_ca_files,
        about="Creates a CA. All agents need its certificate. Its key is needed only to create certificates.",
        flags=(
            Flag("days", DAYS, 1825, "days"),
            Flag("domain", "The cluster's DNS domain.", "consul", "domain"),
            Flag("common-name", "The authority's name.", value="name"),
            Flag("name-constraint", "Restrict the CA to localhost and -domain.", False),
            Flag(
                "additional-name-constraint",
                "Allow this domain, too. May be given several times.",
                (),
                "domain",
            ),
        ),
    ),
    Command("tls cert", "Create certificates signed by the CA"),
    Command(
        "tls cert create",
        "Make a certificate",
        _create_certificate_files,
        about="Creates a certificate for servers, for client agents, or for commands (cli).",
        flags=(
            Flag("server", "Create a server certificate. Its holder can act as a server.", False),
            Flag("client", "Create a certificate for a client agent.", False),
            Flag("cli", "Create a certificate for commands and other clients of the HTTPS API.", False),
            Flag("ca", "The authority's certificate.", f"{DOMAIN}-agent-ca.pem", "file"),
            Flag("key", "The authority's private key.", f"{DOMAIN}-agent-ca-key.pem", "file"),
            Flag("dc", "The datacenter.", "dc1", "name"),
            Flag("domain", "The cluster's DNS domain.", "consul", "domain"),
            Flag("node", "With -server: also for NODE.server.DC.DOMAIN.", value="name"),
            Flag("days", DAYS, 365, "days"),
            Flag("additional-dnsname", "An additional DNS name. May be given several times.", (), "name"),
            Flag(
                "additional-ipaddress", "An additional IP address. May be given several times.", (), "address"
            ),
        ),
    ),
)
