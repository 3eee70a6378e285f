"""One HTTP server that answers like OpenAI, Anthropic, Gemini, Stripe and S3, and compresses whatever it may."""

from __future__ import annotations

import hashlib
import hmac
import json
import re
import ssl
import zlib
from collections.abc import Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

WORDS = ("Do ", "not ", "delete ", "the ", "backups")
TEXT = "".join(WORDS)
"""The answer to every call. A stream has one event for each of `WORDS`."""
_AWS_SECRET_KEY = "test"
_GZIP_WINDOW_BITS = 16 + zlib.MAX_WBITS
_AWS_AUTHORIZATION = re.compile(r"AWS4-HMAC-SHA256 Credential=\w+/(\S+), SignedHeaders=(\S+), Signature=(\w+)")


def _data_event(data: dict[str, Any]) -> str:
    return f"data: {json.dumps(data)}\n\n"


def _named_event(event_type: str, **fields: Any) -> str:
    return f"event: {event_type}\n{_data_event({'type': event_type, **fields})}"


def _gemini_response(text: str) -> dict[str, Any]:
    return {"candidates": [{"content": {"role": "model", "parts": [{"text": text}]}}]}


_JSON_BY_PATH = {
    "/v1/chat/completions": {"choices": [{"index": 0, "message": {"role": "assistant", "content": TEXT}}]},
    "/v1/messages": {"type": "message", "role": "assistant", "content": [{"type": "text", "text": TEXT}]},
    "/v1/models/test:generateContent": _gemini_response(TEXT),
    "/v1/payment_intents": {"id": "pi_1", "object": "payment_intent", "description": TEXT},
}
_EVENTS_BY_PATH = {
    "/v1/chat/completions": [
        *(_data_event({"choices": [{"index": 0, "delta": {"content": word}}]}) for word in WORDS),
        "data: [DONE]\n\n",
    ],
    "/v1/responses": [
        *(_named_event("response.output_text.delta", delta=word) for word in WORDS),
        _named_event("response.completed", response={"status": "completed"}),
    ],
    "/v1/messages": [
        _named_event("message_start", message={"type": "message", "role": "assistant", "content": []}),
        _named_event("content_block_start", index=0, content_block={"type": "text", "text": ""}),
        _named_event("ping"),
        *(_named_event("content_block_delta", index=0, delta={"type": "text_delta", "text": word}) for word in WORDS),
        _named_event("content_block_stop", index=0),
        _named_event("message_stop"),
    ],
    "/v1/models/test:streamGenerateContent": [
        _data_event(_gemini_response(word)).replace("\n", "\r\n") for word in WORDS
    ],
}


class ProviderStandIn(ThreadingHTTPServer):
    """The server. It listens on a free port of 127.0.0.1."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        super().__init__(("127.0.0.1", 0), _ProviderHandler)
        self.requested_hosts: list[str] = []
        """The Host header of each request so far."""
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)


class _ProviderHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: ProviderStandIn

    def do_POST(self) -> None:
        self.server.requested_hosts.append(self.headers["Host"])
        body = self.rfile.read(int(self.headers["Content-Length"]))
        path = self.path.partition("?")[0].replace("/v1beta/", "/v1/")  # Gemini's SDKs differ in their default.
        if b'"stream"' in body or path not in _JSON_BY_PATH:
            self._respond("text/event-stream", _EVENTS_BY_PATH[path])
        else:
            self._respond("application/json", [json.dumps(_JSON_BY_PATH[path])])

    def do_GET(self) -> None:
        """Serve an object of S3."""
        self.server.requested_hosts.append(self.headers["Host"])
        if self._has_valid_signature():
            self._respond("text/plain", [TEXT])
        else:
            self._respond("application/xml", ["<Error><Code>SignatureDoesNotMatch</Code></Error>"], status=403)

    def _has_valid_signature(self) -> bool:
        """Check the request's AWS Signature Version 4, which fails if a proxy has changed a signed header."""
        authorization = _AWS_AUTHORIZATION.fullmatch(self.headers["Authorization"])
        assert authorization is not None
        scope, signed_headers, signature = authorization.groups()
        path, _, query = self.path.partition("?")
        headers = "".join(f"{name}:{self.headers[name]}\n" for name in signed_headers.split(";"))
        request = "\n".join([self.command, path, query, headers, signed_headers, self.headers["X-Amz-Content-SHA256"]])
        request_digest = hashlib.sha256(request.encode()).hexdigest()
        string_to_sign = "\n".join(["AWS4-HMAC-SHA256", self.headers["X-Amz-Date"], scope, request_digest])
        digest = f"AWS4{_AWS_SECRET_KEY}".encode()
        for message in (*scope.split("/"), string_to_sign):
            digest = hmac.digest(digest, message.encode(), "sha256")
        return digest.hex() == signature

    def _respond(self, content_type: str, parts: Sequence[str], status: int = 200) -> None:
        chunks = [part.encode() for part in parts]
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        if "gzip" in self.headers.get("Accept-Encoding", ""):
            self.send_header("Content-Encoding", "gzip")
            compressor = zlib.compressobj(wbits=_GZIP_WINDOW_BITS)
            chunks = [compressor.compress(chunk) + compressor.flush(zlib.Z_SYNC_FLUSH) for chunk in chunks]
            chunks.append(compressor.flush())
        if len(parts) > 1:
            self.send_header("Transfer-Encoding", "chunked")
            chunks = [b"%x\r\n%s\r\n" % (len(chunk), chunk) for chunk in (*chunks, b"")]
        else:
            self.send_header("Content-Length", str(sum(map(len, chunks))))
        self.end_headers()
        self.wfile.writelines(chunks)

    def log_message(self, *_: object) -> None:
        """Suppress the request log."""
