"""A company's forward proxy, through which tests reach a local server under any host name."""

from __future__ import annotations

import base64
import contextlib
import select
import socket
import socketserver
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import quote

_CREDENTIALS = "shop:p@ss"
_IDLE_TIMEOUT_SECONDS = 60


@contextlib.contextmanager
def serving(server: socketserver.TCPServer) -> Iterator[int]:
    """Run a server in a thread, and yield its port."""
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    with server:
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
            thread.join()


@contextlib.contextmanager
def forward_proxy(provider_port: int) -> Iterator[str]:
    """Run a proxy whose tunnels all lead to a local port, and yield its URL, which contains the login."""

    class TunnelHandler(BaseHTTPRequestHandler):
        def log_message(self, *_: object) -> None:
            """Suppress the request log."""

        def do_CONNECT(self) -> None:
            if self.headers["Proxy-Authorization"] != f"Basic {base64.b64encode(_CREDENTIALS.encode()).decode()}":
                self.send_error(407)
                return
            self.send_response(200)
            self.end_headers()
            with socket.create_connection(("127.0.0.1", provider_port)) as provider, contextlib.suppress(OSError):
                opposite = {provider: self.connection, self.connection: provider}
                while readable := select.select(opposite, [], [], _IDLE_TIMEOUT_SECONDS)[0]:
                    data = readable[0].recv(65_536)
                    if not data:
                        return
                    opposite[readable[0]].sendall(data)

    with serving(ThreadingHTTPServer(("127.0.0.1", 0), TunnelHandler)) as port:
        yield f"http://{quote(_CREDENTIALS, safe=':')}@127.0.0.1:{port}"
