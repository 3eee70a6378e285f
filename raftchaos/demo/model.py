"""A stand-in for a language model, and a small service that asks it.

`model` answers `POST /v1/chat/completions` as OpenAI does, whole or as a stream of events, always with the same words.
`chat` answers `GET /chat` with what the model has streamed:

    python -m raftchaos.demo.model model --port 9001
    python -m raftchaos.demo.model chat --port 9000 --model http://127.0.0.1:9101/v1

With `--fall-back` it has an answer of its own if the model gives none, or only a part.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
from collections.abc import Sequence
from typing import Any, Final

from aiohttp import ClientError, ClientTimeout, web

from raftchaos.http_client import http_session

WORDS: Final = ("Break ", "it ", "on ", "purpose, ", "before ", "it ", "breaks ", "by ", "itself.")
_PAUSE: Final = 0.01  # seconds between two words
_PATIENCE: Final = 0.5  # seconds for an answer of the model: probes wait for one
_DATA = b"data: "
_DONE = b"[DONE]"


def _completion(kind: str, **choice: Any) -> str:
    return json.dumps({"id": "1", "object": kind, "created": 0, "model": "demo", "choices": [{"index": 0, **choice}]})


async def _complete(request: web.Request) -> web.StreamResponse:
    if not (await request.json()).get("stream"):
        message = {"role": "assistant", "content": "".join(WORDS)}
        return web.json_response(text=_completion("chat.completion", message=message, finish_reason="stop"))
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
    with contextlib.suppress(ConnectionError):  # the client has given up
        await response.prepare(request)
        for word in (*WORDS, ""):
            said = _completion("chat.completion.chunk", delta={"content": word}, finish_reason=None if word else "stop")
            await response.write(_DATA + said.encode() + b"\n\n")
            await asyncio.sleep(_PAUSE)
        await response.write(_DATA + _DONE + b"\n\n")
    return response


async def _ask(model: str) -> str | None:
    """The whole answer of the model; None if it gave none."""
    words: list[str] = []
    question = {"model": "demo", "stream": True, "messages": [{"role": "user", "content": "What now?"}]}
    with contextlib.suppress(ClientError, TimeoutError, ValueError, LookupError):
        async with (
            http_session(timeout=ClientTimeout(total=_PATIENCE)) as session,
            session.post(f"{model}/chat/completions", json=question, raise_for_status=True) as answer,
        ):
            async for line in answer.content:
                if line.startswith(_DATA + _DONE):
                    return "".join(words)
                if line.startswith(_DATA):
                    words.append(json.loads(line.removeprefix(_DATA))["choices"][0]["delta"].get("content", ""))
    return None


def main(argv: Sequence[str] | None = None) -> None:
    """Serves one role on loopback until it is told to end."""
    parser = argparse.ArgumentParser(prog="raftchaos.demo.model", description=__doc__.splitlines()[0])
    parser.add_argument("role", choices=["model", "chat"])
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--model", default="http://127.0.0.1:9001/v1", help="base URL of the model (chat)")
    parser.add_argument("--fall-back", action="store_true", help="answer without the model, too (chat)")
    words = parser.parse_args(argv)

    async def chat(_: web.Request) -> web.Response:
        answer = await _ask(words.model)
        if answer is None and not words.fall_back:
            return web.json_response({"error": "the model gave no whole answer"}, status=502)
        return web.json_response({"answer": answer or "Please ask again in a minute."})

    app = web.Application()
    app.add_routes([web.get("/chat", chat) if words.role == "chat" else web.post("/v1/chat/completions", _complete)])
    web.run_app(app, host="127.0.0.1", port=words.port, print=None, access_log=None, loop=asyncio.new_event_loop())


if __name__ == "__main__":
    main()
