"""The source of a small HTTP service that depends on Redis."""

from __future__ import annotations

REDIS_BACKED_SERVICE = """
import http.server, socket, sys

class Handler(http.server.BaseHTTPRequestHandler):
    redis = None

    def do_GET(self):
        try:
            Handler.redis = Handler.redis or socket.create_connection(("127.0.0.1", int(sys.argv[2])), 2)
            Handler.redis.sendall(b"PING\\r\\n")
            healthy = Handler.redis.recv(99) == b"+PONG\\r\\n"
        except OSError:
            healthy = False
        if not healthy:
            Handler.redis = None
        self.send_response(200 if healthy else 503)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass

http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""
"""A script that takes its own port and Redis' port, keeps one connection to Redis, and answers 503 without it."""
