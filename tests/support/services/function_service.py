"""An HTTP service whose logic is one function. It needs only the standard library, so it runs in any environment."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

Logic = Callable[[], str]
"""What a service does for each GET request. It returns the body of the response."""


class FunctionServer(ThreadingHTTPServer):
    """Calls the logic in a thread for each request. Like a web framework, it answers with 500 if that raises."""

    request_queue_size = 512  # The default of 5 would drop connections that arrive together.

    def __init__(self, port: int, logic: Logic, content_type: str = "text/plain") -> None:
        super().__init__(("127.0.0.1", port), _Handler)
        self.logic = logic
        self.content_type = content_type


class _Handler(BaseHTTPRequestHandler):
    server: FunctionServer

    def do_GET(self) -> None:
        status = HTTPStatus.OK
        try:
            body = self.server.logic().encode()
        except Exception as error:  # noqa: BLE001 - the response reports it
            status = HTTPStatus.INTERNAL_SERVER_ERROR
            body = repr(error).encode()
        with contextlib.suppress(ConnectionError):  # The client may have given up.
            self.send_response(status)
            self.send_header("Content-Type", self.server.content_type)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Suppress the request log."""


@contextlib.contextmanager
def serving(port: int, logic: Logic, content_type: str = "text/plain") -> Iterator[None]:
    """Run a service in threads of this process. Requests that are in progress at the end are not waited for."""
    with FunctionServer(port, logic, content_type) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield
        finally:
            server.shutdown()
            thread.join()
