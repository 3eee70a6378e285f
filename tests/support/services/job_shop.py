"""A shop that queues jobs in Redis, and their worker. The program's name is its role.

| role | does |
|---|---|
| shop | `POST /orders/NAME` queues a job, `GET /orders/NAME` finds it once it is done, and `GET /` is a page. |
| worker | It keeps a job in a second list until it is done, and so loses none. |
| stalling-worker | After an error, it reconnects and sends heartbeats, but takes no more jobs. |
"""

import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final

from redis import Redis, RedisError

PORT: Final = 9000
_PAUSE_SECONDS: Final = 0.25
_redis: Final = Redis(socket_timeout=3, retry=None)


class Shop(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self._respond(200 if self.path == "/" or _redis.sismember("done", self.path) else 404)

    def do_POST(self) -> None:
        _redis.lpush("waiting", self.path)
        self._respond(202)

    def _respond(self, status: int) -> None:
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(self.path.encode())


def work(*, stalls: bool) -> None:
    takes_jobs = True
    while True:
        try:
            _redis.ping()
            while takes_jobs and (job := _redis.lindex("taken", 0) or _redis.rpoplpush("waiting", "taken")):
                _redis.pipeline().sadd("done", job).lpop("taken").execute()
        except RedisError:
            takes_jobs = not stalls
        time.sleep(_PAUSE_SECONDS)


if __name__ == "__main__":
    role = Path(sys.argv[0]).name
    if role == "shop":
        ThreadingHTTPServer(("127.0.0.1", PORT), Shop).serve_forever()
    else:
        work(stalls=role == "stalling-worker")
