"""Serves an LMDB database over HTTP: serve.py DIRECTORY PORT COMMIT."""

import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

import lmdb

directory, port, commit = sys.argv[1:]
database = lmdb.open(directory, sync=commit == "safe", lock=False)


class Handler(BaseHTTPRequestHandler):
    def do_PUT(self):
        value = self.rfile.read(int(self.headers["Content-Length"]))
        with database.begin(write=True) as transaction:
            transaction.put(self.path.encode(), value)
        if commit == "one-sync":  # LMDB itself syncs twice: before and after it writes the new root
            database.sync(True)
        self.respond(b"ok")

    def do_GET(self):
        with database.begin() as transaction:
            values = [value for key, value in transaction.cursor() if key.startswith(self.path.encode())]
        self.respond(b"[%s]" % b",".join(values))

    def respond(self, body):
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Server(HTTPServer):
    def handle_error(self, request, client_address):
        if isinstance(sys.exception(), lmdb.Error):
            raise  # an error of the engine ends the process, so that splitbrain reports it at once


Server(("", int(port)), Handler).serve_forever()
