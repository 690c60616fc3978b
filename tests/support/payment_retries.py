"""An API that tries a payment three times, and its payment service."""

import sys
import urllib.request
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PAID = set()
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def describe_system(last_status):
    """Return the system file of an API that responds with `last_status` after the third failure."""
    return f"""
requests_to = ["api"]
port = 8080

[service]
pay = {{ command = "{sys.executable} -I {__file__} pay", port = 8080, survives = ["request"] }}
api = {{ command = "{sys.executable} -I {__file__} {last_status}" }}

[operations]
order = {{ request = "POST /orders/{{id}}" }}

[checks]
within = "1s"
paid = {{ service = "pay", request = "GET /payments", exactly_once = "order" }}
"""


def pay(order):
    if sys.argv[1] == "pay":
        PAID.add(order)
        return 200
    for _ in range(3):
        with suppress(OSError), OPENER.open(f"http://pay:8080/payments/{order}", b"", 30):
            return 200
    return int(sys.argv[1])


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.respond(pay(self.path.split("/")[-1]), "")

    def do_GET(self):
        self.respond(200, "\n".join(sorted(PAID)))

    def respond(self, status, text):
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())


if __name__ == "__main__":
    ThreadingHTTPServer(("", 8080), Handler).serve_forever()
