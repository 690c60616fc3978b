"""A scripted test reaches containers with its own clients, whether or not it is on the engine's machine."""

import json
import subprocess

import pytest

from tests.support.commands import require_programs
from tests.support.own_clients import PYTHON, SERVER, run_checks_in_pytest, write_portable_system

TLS_SERVER = """
import socket, ssl
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("/app/server.pem", "/app/server.key")
with socket.create_server(("", 8443)) as listener:
    while True:
        with context.wrap_socket(listener.accept()[0], server_side=True) as connection:
            connection.sendall(b"secure")
"""
TLS_CLIENT = """
    import socket, ssl
    assert fetch(cluster.address("a", 80), "name/spared/80") == "spared"
    context = ssl.create_default_context(cafile="server.pem")
    plain = socket.create_connection(cluster.address("secure", 8443))
    with context.wrap_socket(plain, server_hostname="secure") as sock:
        assert sock.recv(6) == b"secure"
"""


@pytest.mark.parametrize("is_local", [True, False])
def test_own_clients_reach_new_containers(engine, image, tmp_path, is_local):
    options = {"world": "docker", **write_portable_system(tmp_path, PYTHON)}
    run_checks_in_pytest(tmp_path, engine.inside([]) if is_local else [], options)


def test_own_clients_reach_a_compose_project_and_speak_tls_themselves(engine, compose, image, tmp_path):
    require_programs("openssl")
    command = (
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=secure -addext subjectAltName=DNS:secure "
        "-out server.pem -keyout server.key"
    )
    subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
    (tmp_path / "server.py").write_text(SERVER.read_text())
    (tmp_path / "secure.py").write_text(TLS_SERVER)

    def describe(name, program):
        command = [PYTHON, f"/app/{program}.py"]
        return {"image": image, "hostname": name, "command": command, "volumes": [".:/app:ro"], "init": True}

    services = {name: describe(name, "server") for name in ("a", "b", "spared")}
    services["secure"] = describe("secure", "secure")
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services}))
    options = {"compose": "compose.yaml", "services": ["a", "b"], "tls": "on"}
    run_checks_in_pytest(tmp_path, engine.inside([]), options, TLS_CLIENT)
