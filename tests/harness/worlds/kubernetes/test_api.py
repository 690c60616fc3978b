"""The client against a stand-in for an API server that throttles, drops connections and expires tokens."""

import json
import ssl
import subprocess
import threading
from contextlib import closing
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from splitbrain.harness.worlds.kubernetes import api
from tests.support.commands import require_programs

pytest.importorskip("kubernetes")

DROP = 0
EXEC_VERSION = "client.authentication.k8s.io/v1beta1"


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests += 1
        status = self.server.script.pop(0) if self.server.script else 200
        if self.headers["Authorization"] != f"Bearer {self.server.token}":
            status = 401
        if status != DROP:
            self.send_response(status)
            if status == 429:
                self.send_header("Retry-After", "0")
            self.send_header("Content-Length", str(len(body := b'{"message": "as scripted"}')))
            self.end_headers()
            self.wfile.write(body)

    do_GET = do_POST = do_PATCH = do_DELETE = respond  # noqa: N815

    def log_message(self, *arguments):
        pass


@pytest.fixture
def server(tmp_path, monkeypatch):
    def connect(user=None, scheme="http", **cluster):
        cluster["server"] = f"{scheme}://127.0.0.1:{server.server_port}"
        config = {
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": user or {"token": "one"}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "",
        }
        (tmp_path / "config").write_text(json.dumps(config))
        return closing(api.Api("c", "n"))

    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    monkeypatch.setattr(api, "_RETRY_SECONDS", 0)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.script, server.requests, server.token, server.connect = [], 0, "one", connect
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize("method", ["GET", "POST", "PATCH", "DELETE"])
@pytest.mark.parametrize("script", [[429] * 10, [DROP, 503, DROP]], ids=["throttling", "outage"])
def test_a_request_is_repeated(server, method, script):
    with server.connect() as client:
        client.request("GET", "pods")
        server.script = [*script]
        assert client.request(method, "pods", {}) == {"message": "as scripted"}


@pytest.mark.parametrize(("script", "requests"), [([429] * 20, 11), ([403], 1), ([429, 409], 2), ([DROP], 1)])
def test_refusals_and_a_server_that_never_responded_end_the_attempts(server, script, requests):
    server.script = [*script]
    with server.connect() as client, pytest.raises(api.ApiError) as error:
        client.request("POST", "pods", {})
    assert (error.value.status, server.requests) == (script[-1], requests)


@pytest.mark.parametrize(("method", "status"), [("POST", 409), ("DELETE", 404)])
def test_a_change_whose_response_was_lost_succeeds(server, method, status):
    server.script = [200, DROP, status]
    with server.connect() as client:
        client.request("GET", "pods")
        assert client.request(method, "pods", {}) == {}


def test_a_command_is_repeated_only_if_it_cannot_have_started(server):
    server.script = [200, 429, DROP]
    with server.connect() as client:
        client.request("GET", "pods")
        with pytest.raises(api.ApiError):
            client.execute("p", "main", ["true"])
    assert server.requests == 3


@pytest.mark.parametrize("source", ["file", "plugin", "plugin with expiry"])
def test_a_token_is_renewed_once_it_is_refused(server, tmp_path, source):
    def issue(token):
        status = {"token": token}
        if source == "plugin with expiry":
            status["expirationTimestamp"] = f"{datetime.now(UTC) + timedelta(minutes=4):%FT%TZ}"
        output = {"apiVersion": EXEC_VERSION, "kind": "ExecCredential", "status": status}
        (tmp_path / "token").write_text(token if source == "file" else json.dumps(output))
        server.token = token

    issue("one")
    plugin = {"apiVersion": EXEC_VERSION, "command": "sh", "args": ["-c", "printf x >>calls; cat token"]}
    with server.connect({"tokenFile": "token"} if source == "file" else {"exec": plugin}) as client:
        for token in ("one", "one", "two", "two"):
            issue(token)
            client.request("GET", "pods")
        assert source == "file" or (tmp_path / "calls").read_text() == "xx"
        server.token = "revoked"
        with pytest.raises(api.ApiError) as error:
            client.request("GET", "pods")
    assert error.value.status == 401


def test_a_ca_without_key_identifiers_is_accepted_and_a_wrong_one_is_not(server, tmp_path, monkeypatch):
    from urllib3 import connection

    def create_strict_context(*arguments, create=connection.create_urllib3_context, **options):
        context = create(*arguments, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT  # the default from Python 3.13 on
        return context

    def create_certificate(name, *options):
        command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}"]
        command += ["-keyout", f"{name}.key", "-out", f"{name}.pem", "-config", "/dev/null", *options]
        command += ["-addext=subjectKeyIdentifier=none", "-addext=basicConstraints=critical,CA:TRUE"]
        subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)

    require_programs("openssl")
    monkeypatch.setattr(connection, "create_urllib3_context", create_strict_context)
    create_certificate("ca")
    create_certificate("other")
    create_certificate(
        "server", "-CA", "ca.pem", "-CAkey", "ca.key", "-addext", "subjectAltName=IP:127.0.0.1"
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    server.socket = context.wrap_socket(server.socket, server_side=True)
    with server.connect(scheme="https", **{"certificate-authority": "ca.pem"}) as client:
        assert client.request("GET", "pods")
    config = tmp_path / "config"
    for old, new in (("ca.pem", "other.pem"), ('"other.pem"', '"ca.pem", "tls-server-name": "other"')):
        config.write_text(config.read_text().replace(old, new))
        with (
            closing(api.Api("c", "n")) as client,
            pytest.raises(api.ApiError, match="CERTIFICATE_VERIFY_FAILED"),
        ):
            client.request("GET", "pods")
