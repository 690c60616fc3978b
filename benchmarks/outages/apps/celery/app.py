"""An API that queues page views with Celery, and the task that counts them."""

import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from celery import Celery
from kombu.exceptions import OperationalError
from redis import Redis, RedisError

app = Celery("views", broker="redis://redis")
app.conf.broker_connection_retry_on_startup = True
db = Redis(host="redis", socket_timeout=5)


@app.task(name="count_view")
def count_view(page: str) -> None:
    db.incr("views")


class Api(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            count_view.delay(self.path.rpartition("/")[2])
        except (OperationalError, RedisError) as error:
            self.respond(503, str(error))
        else:
            self.respond(200, "queued")

    def do_GET(self) -> None:
        if self.path == "/views":
            self.respond(200, int(db.get("views") or 0))
        else:
            self.respond(200, [json.loads(task)["headers"]["id"] for task in db.lrange("celery", 0, -1)])

    def respond(self, status: int, body: object) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


if __name__ == "__main__":
    ThreadingHTTPServer(("", 8080), Api).serve_forever()
