"""The built-in scenarios for external providers distinguish the services that their questions are about."""

from __future__ import annotations

import contextlib
import http.client
import json
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.support.terminal import UserTerminal, start_and_wait, terminal

__all__ = ["terminal"]  # fixtures

Chat = Callable[[str], str]
"""A service's logic: it takes the URL of the model, and returns the answer for the user."""

FALLBACK = "Please ask again"
PASSED = 0
FAILED = 1


def read_stream(model_url: str) -> str:
    """Return the model's answer, and take the end of the stream for the end of the answer."""
    with urllib.request.urlopen(f"{model_url}/v1/chat/completions", b'{"stream": true}', timeout=0.7) as response:
        events = response.read().decode().split("\n\n")
    chunks = [json.loads(event.removeprefix("data: ")) for event in events if event and "[DONE]" not in event]
    return "".join(chunk["choices"][0]["delta"].get("content", "") for chunk in chunks)


def think_then_read(model_url: str) -> str:
    time.sleep(1.5)  # The service is slower than a probe's default timeout.
    return read_stream(model_url)


def retrying(*, waits: bool) -> Chat:
    """Return a service that retries a refused call once, with or without the delay that the provider requests."""

    def chat(model_url: str) -> str:
        try:
            return read_stream(model_url)
        except urllib.error.HTTPError as error:
            error.close()
            if waits:
                time.sleep(int(error.headers["Retry-After"]))
        return read_stream(model_url)

    return chat


@contextlib.contextmanager
def serve(terminal: UserTerminal, chat: Chat) -> Iterator[None]:
    """Run the service on the terminal's port 9000. It answers with a fallback if its logic raises an error."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            try:
                answer = chat(terminal.here("http://127.0.0.1:9101"))
            except urllib.error.HTTPError as error:
                error.close()
                answer = FALLBACK
            except (OSError, ValueError, http.client.HTTPException):
                answer = FALLBACK
            with contextlib.suppress(ConnectionError):  # The experiment may have ended.
                self.send_response(200)
                self.send_header("Content-Length", str(len(answer)))
                self.end_headers()
                self.wfile.write(answer.encode())

        def log_message(self, *_: object) -> None:
            """Suppress the request log."""

    with ThreadingHTTPServer(("127.0.0.1", int(terminal.ports["9000"])), Handler) as server:
        server.daemon_threads = False  # Closing the server then waits for the open requests.
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield
        finally:
            server.shutdown()


@pytest.mark.parametrize(
    ("scenario", "chat", "exit_code"),
    [
        pytest.param("stream-cut", read_stream, FAILED, id="half an answer is given out", marks=pytest.mark.release),
        pytest.param("rate-limited", retrying(waits=False), FAILED, id="Retry-After is ignored"),
        pytest.param("rate-limited", retrying(waits=True), PASSED, id="Retry-After is honored"),
        pytest.param(
            "provider-down", think_then_read, PASSED, id="a slow service has a fallback", marks=pytest.mark.release
        ),
    ],
)
def test_a_scenario_answers_its_question(terminal: UserTerminal, scenario: str, chat: Chat, exit_code: int) -> None:
    start_and_wait(terminal, "python3 -m raftchaos.cli.demo.llm_stub model --port 9001")
    start_and_wait(terminal, "raftchaos peer --name node-1")
    terminal.type("raftchaos proxy add provider 127.0.0.1:9101 127.0.0.1:9001")
    terminal.type(f"raftchaos template {scenario} > scenario.yaml")
    with serve(terminal, chat):
        terminal.type(
            "raftchaos run scenario.yaml --set url=http://127.0.0.1:9000/ --set seconds=10 --wait", code=exit_code
        )
