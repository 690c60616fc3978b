"""Host keys are checked as ssh checks them, against a real sshd."""

from __future__ import annotations

import subprocess
from contextlib import closing, nullcontext

import pytest

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.ssh.connection import SshConnection
from splitbrain.harness.worlds.ssh.host import Host

PORT = 2222


def keygen(*arguments) -> None:
    subprocess.run(["ssh-keygen", "-q", *arguments], check=True, capture_output=True)


@pytest.fixture(scope="module")
def keys(lab, tmp_path_factory):
    """Start a second sshd on web1, which has a certificate for db.example. Yields the public keys."""
    folder = tmp_path_factory.mktemp("keys")
    for name in ("host", "authority", "user"):
        keygen("-t", "ed25519", "-N", "", "-f", folder / name)
    keygen("-s", folder / "authority", "-I", "test", "-h", "-n", "db.example", folder / "host.pub")
    (folder / "config").write_text(
        f"Port {PORT}\nHostKey {folder}/host\nHostCertificate {folder}/host-cert.pub\nPidFile {folder}/pid\n"
        "AuthorizedKeysFile /run/sshd/keys\nStrictModes no\nUsePAM no\n"
    )
    wait = f"timeout 30 sh -c 'until test -s {folder}/pid; do sleep 0.01; done'"
    assert lab.on("web1", f"/usr/sbin/sshd -f {folder}/config && {wait}") == ""
    yield {one.stem: one.read_text().strip() for one in folder.glob("*.pub")}
    lab.on("web1", f"kill $(cat {folder}/pid)")


@pytest.mark.parametrize(
    ("lines", "hostname", "error"),
    [
        ("@cert-authority * {user}\nnonsense\n192.0.2.1 ssh-rsa !\n192.0.2.* {host}", "192.0.2.1", None),
        ("@cert-authority *.example {authority}", "db.example", None),
        ("@cert-authority *.example {authority}", "other.example", "not confirmed"),
        ("@cert-authority *.example,!db.* {authority}", "db.example", "not confirmed"),
        ("@cert-authority * {user}", "db.example", "not confirmed"),
        ("@cert-authority * {authority}\n@revoked * {authority}", "db.example", "not confirmed"),
        ("* {host}\n@revoked * {host}", "db.example", "revoked"),
        ("db.example {user}", "db.example", "another host key"),
        ("hashed.example {host}", "hashed.example", None),
    ],
)
def test_markers_wildcards_and_certificates(lines, hostname, error, keys, lab, run, tmp_path) -> None:
    known = tmp_path / "known_hosts"
    known.write_text(lines.format(**keys) + "\n")
    if hostname.startswith("hashed"):
        keygen("-H", "-f", known)
    host = Host("web1", lab.address("web1"), PORT, "root", (str(lab.key),), (str(known),), key_alias=hostname)

    async def connect() -> None:
        with closing(SshConnection("n1", host)) as remote:
            assert remote.get_or_open_transport().is_authenticated()

    with pytest.raises(SetupError, match=error) if error else nullcontext():
        run(connect())
    by_ssh = subprocess.run(
        lab.inside([*host.build_ssh_command("-oBatchMode=yes"), "true"]), capture_output=True
    )
    assert (by_ssh.returncode == 0) == (error is None), by_ssh.stderr
