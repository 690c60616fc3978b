"""An API whose two workers write to a database. Its argument names those that stop at their first error."""

import json
import queue
import sys
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

JOBS = {"mails": queue.Queue(), "notes": queue.Queue()}


def write_system_file(directory, fragile, checks):
    (directory / "app.toml").write_text(f"""
requests_to = ["api"]
port = 8080
rate = 20
[service.db]
command = "{sys.executable} -IS {__file__} db {{data}}"
port = 8080
[service.api]
command = "{sys.executable} -IS {__file__} api {fragile}"
[operations]
mail = {{ request = "PUT /mails/{{id}}" }}
{'note = { request = "PUT /notes/{id}" }' if "/notes" in checks else ""}
[checks]
within = "1s"
{checks}
""")


def call(method, path):
    connection = HTTPConnection("db", 8080, timeout=10)
    connection.request(method, path)
    return json.loads(connection.getresponse().read())


def work(table):
    while True:
        path = JOBS[table].get()
        while True:
            try:
                call("PUT", path)
                break
            except Exception:
                if table in sys.argv[2]:
                    return
                threading.Event().wait(0.05)


def respond(method, path):
    _, table, *rest = path.split("/")
    if sys.argv[1] == "db":
        (rows := Path(sys.argv[2], table)).mkdir(exist_ok=True)
        if method == "PUT":
            return (rows / rest[0]).touch() or "saved"
        ids = sorted(int(row.name) for row in rows.iterdir())
        return len(ids) if rest == ["count"] else ids
    if method == "PUT":
        return JOBS[table].put(path) or "queued"
    return (
        [int(job.split("/")[2]) for job in [*JOBS[table].queue]] if rest == ["queued"] else call(method, path)
    )


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = json.dumps(respond(self.command, self.path)).encode()
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))

    def do_PUT(self):
        self.do_GET()


class Server(ThreadingHTTPServer):
    request_queue_size = 64

    def handle_error(self, request, client_address):
        """Log no stack trace while the database is away."""


if __name__ == "__main__":
    for name in JOBS:
        threading.Thread(target=work, args=[name], daemon=True).start()
    Server(("", 8080), Handler).serve_forever()
