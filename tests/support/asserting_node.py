"""A node for system files that makes assertions with the real Antithesis SDK.

`GET /break` makes an `Always` false.
"""

from http.server import BaseHTTPRequestHandler, HTTPServer

from antithesis.assertions import always, reachable, sometimes


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        reachable("a request arrives")
        sometimes(False, "a snapshot is installed")
        always(self.path != "/break", "the path is harmless", {"path": self.path})
        self.send_response(204)
        self.end_headers()


if __name__ == "__main__":
    HTTPServer(("", 8080), Handler).serve_forever()
