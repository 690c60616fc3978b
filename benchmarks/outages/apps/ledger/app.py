"""An API that stores payments in PostgreSQL, through a pool of connections."""

from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
from psycopg_pool import ConnectionPool

pool = ConnectionPool(
    "host=db user=postgres connect_timeout=5 tcp_user_timeout=10000",
    min_size=2,
    max_size=10,
    timeout=2,
    reconnect_timeout=30,
)


class Api(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            with pool.connection() as connection:
                connection.execute("insert into payments values (%s)", [self.path.rpartition("/")[2]])
        except psycopg.OperationalError as error:
            print("could not store a payment:", error, flush=True)
            self.send_response(503)
        else:
            self.send_response(200)
        self.end_headers()


ThreadingHTTPServer(("", 8080), Api).serve_forever()
