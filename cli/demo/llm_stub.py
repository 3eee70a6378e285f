"""A stub of a language model's API, and a small chat service that calls it.

The first command-line argument selects one of two roles. `model` serves OpenAI's `POST /v1/chat/completions` and
returns a fixed text, either in one response or as server-sent events. `chat` serves `GET /chat`, which requests a
streamed completion from the model and returns its text:

    python -m raftchaos.cli.demo.llm_stub model --port 9001
    python -m raftchaos.cli.demo.llm_stub chat --port 9000 --model http://127.0.0.1:9101/v1

In this example, port 9101 is a raftchaos proxy that forwards to the model.

With `--fall-back`, the chat service returns a canned reply if the model's response is missing or incomplete.
"""

import argparse
import asyncio
import contextlib
import json
from collections.abc import Sequence
from typing import Any, Final

from aiohttp import ClientError, ClientTimeout, web

from raftchaos.common.network.http_client import http_session

WORDS: Final = ("Break ", "it ", "on ", "purpose, ", "before ", "it ", "breaks ", "by ", "itself.")
_WORD_INTERVAL_SECONDS: Final = 0.01
_MODEL_TIMEOUT_SECONDS: Final = 0.5  # Shorter than the shortest timeout of the built-in scenarios' probes.
_SSE_DATA_PREFIX = b"data: "
_END_OF_STREAM = b"[DONE]"


def _completion_json(kind: str, **choice: Any) -> str:
    return json.dumps({"id": "1", "object": kind, "created": 0, "model": "demo", "choices": [{"index": 0, **choice}]})


async def _handle_completion(request: web.Request) -> web.StreamResponse:
    if not (await request.json()).get("stream"):
        message = {"role": "assistant", "content": "".join(WORDS)}
        return web.json_response(text=_completion_json("chat.completion", message=message, finish_reason="stop"))
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
    with contextlib.suppress(ConnectionError):  # The client may disconnect in mid-stream.
        await response.prepare(request)
        for word in (*WORDS, ""):
            chunk = _completion_json(
                "chat.completion.chunk", delta={"content": word}, finish_reason=None if word else "stop"
            )
            await response.write(_SSE_DATA_PREFIX + chunk.encode() + b"\n\n")
            await asyncio.sleep(_WORD_INTERVAL_SECONDS)
        await response.write(_SSE_DATA_PREFIX + _END_OF_STREAM + b"\n\n")
    return response


async def _fetch_completion(model_url: str) -> str | None:
    """Return the text that the model streams, or None if the request fails or the stream is incomplete."""
    words: list[str] = []
    request_body = {"model": "demo", "stream": True, "messages": [{"role": "user", "content": "What now?"}]}
    with contextlib.suppress(ClientError, TimeoutError, ValueError, LookupError):
        async with (
            http_session(timeout=ClientTimeout(total=_MODEL_TIMEOUT_SECONDS)) as session,
            session.post(f"{model_url}/chat/completions", json=request_body, raise_for_status=True) as response,
        ):
            async for line in response.content:
                if line.startswith(_SSE_DATA_PREFIX + _END_OF_STREAM):
                    return "".join(words)
                if line.startswith(_SSE_DATA_PREFIX):
                    words.append(
                        json.loads(line.removeprefix(_SSE_DATA_PREFIX))["choices"][0]["delta"].get("content", "")
                    )
    return None


def main(argv: Sequence[str] | None = None) -> None:
    """Serve the role that the command line selects, on loopback, until the process is stopped."""
    parser = argparse.ArgumentParser(prog="raftchaos.cli.demo.llm_stub", description=__doc__.splitlines()[0])
    parser.add_argument("role", choices=["model", "chat"])
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--model", default="http://127.0.0.1:9001/v1", help="base URL of the model (chat)")
    parser.add_argument("--fall-back", action="store_true", help="return a canned reply if the model fails (chat)")
    arguments = parser.parse_args(argv)

    async def chat(_: web.Request) -> web.Response:
        answer = await _fetch_completion(arguments.model)
        if answer is None and not arguments.fall_back:
            return web.json_response({"error": "the model's response was incomplete"}, status=502)
        return web.json_response({"answer": answer or "Please ask again in a minute."})

    app = web.Application()
    app.add_routes(
        [web.get("/chat", chat) if arguments.role == "chat" else web.post("/v1/chat/completions", _handle_completion)]
    )
    web.run_app(app, host="127.0.0.1", port=arguments.port, print=None, access_log=None, loop=asyncio.new_event_loop())


if __name__ == "__main__":
    main()
