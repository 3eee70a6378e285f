"""Chat services that call a model with OpenAI's SDK, each with at most one weakness.

    python -m tests.support.services.provider_sdks.chat_service NAME PORT MODEL_URL

NAME is a key of `SERVICES`. The program runs in `pins/provider-sdks.txt`.
"""

from __future__ import annotations

import contextlib
import json
import sys
import time
from collections.abc import Callable
from functools import partial

import httpx2
import openai

from tests.support.services.function_service import FunctionServer

FALLBACK = "Please ask again in a minute."
QUESTION = {"model": "test", "messages": [{"role": "user", "content": "What now?"}]}
TIMEOUT_SECONDS = 0.5
"""Shorter than the second by which the templates allow a response to be slower than usual."""
ATTEMPTS = 3
"""As many as the SDK makes by default."""


def stream_answer(client: openai.OpenAI, *, timeout: float | None = TIMEOUT_SECONDS, checks_end: bool = True) -> str:
    """Return the streamed answer, or the fallback."""
    completions = client.with_options(max_retries=0, timeout=timeout).chat.completions
    try:
        choices = [chunk.choices[0] for chunk in completions.create(**QUESTION, stream=True)]
    except (openai.APIError, httpx2.TransportError):
        return FALLBACK
    if checks_end and not any(choice.finish_reason for choice in choices):
        return FALLBACK
    return "".join(choice.delta.content for choice in choices)


def complete_answer(
    client: openai.OpenAI,
    *,
    timeout: float | None = TIMEOUT_SECONDS,
    handled_errors: tuple[type[Exception], ...] = (openai.APIError, json.JSONDecodeError, TypeError),
) -> str:
    """Return the answer or the result of the tool that the model calls, or else the fallback.

    The SDK does not validate responses. The missing arguments of a tool call are None, and parsing them is a TypeError.
    """
    try:
        completion = client.with_options(max_retries=0, timeout=timeout).chat.completions.create(**QUESTION)
        message = completion.choices[0].message
        if message.tool_calls:
            return f"Found nothing for {json.loads(message.tool_calls[0].function.arguments)}."
    except handled_errors:
        return FALLBACK
    return message.content


def answer_slowly(client: openai.OpenAI) -> str:
    """Return the answer or the fallback, after work that takes longer than a probe's default timeout."""
    time.sleep(1.5)
    return complete_answer(client)


def retry_when_asked(client: openai.OpenAI) -> str:
    """Return the answer. The SDK's own retries wait for Retry-After."""
    return client.chat.completions.create(**QUESTION).choices[0].message.content


def retry_at_once(client: openai.OpenAI) -> str:
    """Return the answer or the fallback, after retries that ignore Retry-After."""
    for _ in range(ATTEMPTS):
        with contextlib.suppress(openai.RateLimitError):
            return retry_when_asked(client.with_options(max_retries=0))
    return FALLBACK


SERVICES: dict[str, Callable[[openai.OpenAI], str]] = {
    "streaming": stream_answer,
    "streaming-without-timeout": partial(stream_answer, timeout=None),
    "streaming-without-end-check": partial(stream_answer, checks_end=False),
    "completing": complete_answer,
    "completing-slowly": answer_slowly,
    "completing-without-timeout": partial(complete_answer, timeout=None),
    "unhandled-status": partial(complete_answer, handled_errors=(openai.APITimeoutError,)),
    "unhandled-invalid-json": partial(complete_answer, handled_errors=(openai.APIError, TypeError)),
    "unhandled-missing-arguments": partial(complete_answer, handled_errors=(openai.APIError, json.JSONDecodeError)),
    "retrying-when-asked": retry_when_asked,
    "retrying-at-once": retry_at_once,
}


def main() -> None:
    """Serve until the process is stopped."""
    name, port, model_url = sys.argv[1:]
    client = openai.OpenAI(api_key="test", base_url=model_url)
    FunctionServer(int(port), partial(SERVICES[name], client)).serve_forever()


if __name__ == "__main__":
    main()
