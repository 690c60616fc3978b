"""A shop that declines every order once it has been restarted, unless it is started with `fixed`."""

import json
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

path = os.path.join(sys.argv[1], "orders")
is_stuck = os.path.exists(path) and "fixed" not in sys.argv
log = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)


class Shop(BaseHTTPRequestHandler):
    def do_POST(self):
        if is_stuck:
            self.reply(409, "sold out")
            return
        os.write(log, self.path.rpartition("/")[2].encode() + b"\n")
        self.reply(200, "ok")

    def do_GET(self):
        with open(path) as file:
            self.reply(200, json.dumps([int(line) for line in file]))

    def reply(self, status, text):
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *arguments):
        pass


ThreadingHTTPServer(("", 8000), Shop).serve_forever()
