"""An HTTP server that receives webhook notifications and verifies their signatures."""

from __future__ import annotations

import hashlib
import hmac
import json
import queue
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

SIGNING_KEY = "0123456789abcdef0123456789abcdef"


class WebhookReceiver:
    """A webhook endpoint. It calls `before` for each notification, and responds with the status that it returns."""

    def __init__(self) -> None:
        self.got: queue.Queue[tuple[dict[str, str], bytes]] = queue.Queue()
        self.before: Callable[[], int] = lambda: 200
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                receiver.got.put((dict(self.headers), body))
                self.send_response(receiver.before())
                self.end_headers()

            def log_message(self, *_: object) -> None:
                """Suppress the access log."""

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_address[1]}/hook"
        self._thread = threading.Thread(target=self._server.serve_forever, daemon=True)
        self._thread.start()

    def next(self, seconds: float = 30) -> tuple[dict[str, str], dict[str, Any]]:
        """Wait for the next notification, verify its signature if it has one, and return its headers and body."""
        headers, body = self.got.get(timeout=seconds)
        if "Raftchaos-Signature" in headers:
            parts = dict(part.split("=", 1) for part in headers["Raftchaos-Signature"].split(","))
            expected_signature = hmac.new(
                SIGNING_KEY.encode(), f"{parts['t']}.".encode() + body, hashlib.sha256
            ).hexdigest()
            assert parts["v1"] == expected_signature
        return headers, json.loads(body)

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()


def write_private_file(path: Path, text: str) -> str:
    """Create a file that only its owner can read, and return its path."""
    path.touch(mode=0o600)
    path.write_text(text)
    return str(path)
