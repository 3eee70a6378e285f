"""The blocking HTTP client against a server that sends fixed bytes over TLS."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftchaos.common.network.blocking_http import (
    BlockingConnection,
    BufferedResponse,
    EmptyResponseError,
    HttpEndpoint,
    InvalidResponseError,
    ResponseTooLargeError,
    fetch,
)
from tests.support.tls.server_certificates import write_certificate

TIMEOUT = 30
MAX_BYTES = 5
CHUNKED_HEAD = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


def fetch_from_server(raw_response: bytes, folder: Path) -> BufferedResponse:
    """Fetch from a server that reads one request, sends these bytes and closes the connection."""
    certificate, key = write_certificate(folder, "localhost")
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server_context.load_cert_chain(certificate, key)

    def serve(listener: socket.socket) -> None:
        sock, _ = listener.accept()
        sock.settimeout(TIMEOUT)
        with server_context.wrap_socket(sock, server_side=True) as connection:
            connection.recv(4096)
            connection.sendall(raw_response)

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as executor:
        listener.settimeout(TIMEOUT)
        serving = executor.submit(serve, listener)
        client_context = ssl.create_default_context(cafile=certificate)
        endpoint = HttpEndpoint(f"localhost:{listener.getsockname()[1]}", client_context)
        try:
            return fetch(endpoint, "GET", "/", timeout=TIMEOUT, max_bytes=MAX_BYTES)
        finally:
            serving.result(TIMEOUT)


@pytest.mark.parametrize(
    ("raw_response", "expected"),
    [
        (b"HTTP/1.1 404 Not Found\r\nContent-Length: 5\r\n\r\nhello", BufferedResponse(404, b"hello")),
        (CHUNKED_HEAD + b"2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n", BufferedResponse(200, b"hello")),
        (b"HTTP/1.0 200 OK\r\n\r\nhello", BufferedResponse(200, b"hello")),
        (b"HTTP/1.1 204 No Content\r\n\r\n", BufferedResponse(204, b"")),
    ],
    ids=["content length", "chunked", "until close", "no body"],
)
def test_a_complete_response_is_returned(raw_response: bytes, expected: BufferedResponse, tmp_path: Path) -> None:
    assert fetch_from_server(raw_response, tmp_path) == expected


@pytest.mark.parametrize(
    ("raw_response", "expected_error"),
    [
        (b"", EmptyResponseError),
        (b"SSH-2.0-server\r\n", InvalidResponseError),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhe", InvalidResponseError),
        (CHUNKED_HEAD + b"2\r\nhe\r\n", InvalidResponseError),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nhello!", ResponseTooLargeError),
    ],
    ids=["nothing", "not HTTP", "truncated", "truncated chunks", "too large"],
)
def test_any_other_response_raises(raw_response: bytes, expected_error: type[OSError], tmp_path: Path) -> None:
    with pytest.raises(expected_error):
        fetch_from_server(raw_response, tmp_path)


def test_a_tls_endpoint_without_a_port_uses_that_of_https() -> None:
    endpoint = HttpEndpoint("localhost", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    assert BlockingConnection(endpoint, TIMEOUT).port == 443
