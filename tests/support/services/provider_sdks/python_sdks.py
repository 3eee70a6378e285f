"""A program that calls providers with their Python SDKs, without retries. It runs in `pins/provider-sdks.txt`.

Its argument is a JSON object with the base URL of each provider that is not to be called at its real address. For each
line of input, which names a call, it prints the text that it received and the class and message of any exception.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterable

import anthropic
import boto3
import botocore.config
import openai
import stripe
from google import genai


def create_calls(base_urls: dict[str, str]) -> dict[str, Callable[[], Iterable[str]]]:
    """Return the calls by name. Each gives the parts of the text in its response."""
    openai_url = f"{base_urls['openai']}/v1" if base_urls else None
    gpt = openai.OpenAI(api_key="test", base_url=openai_url, max_retries=0)
    claude = anthropic.Anthropic(api_key="test", base_url=base_urls.get("anthropic"), max_retries=0)
    gemini = genai.Client(api_key="test", http_options={"base_url": base_urls.get("gemini")})
    stripe_addresses = {"api": base_urls["stripe"]} if base_urls else {}
    payments = stripe.StripeClient("sk_test", base_addresses=stripe_addresses, max_network_retries=0)
    s3 = boto3.client(
        "s3",
        region_name="us-east-1",
        endpoint_url=base_urls.get("s3"),
        aws_access_key_id="test",
        aws_secret_access_key="test",
        config=botocore.config.Config(retries={"total_max_attempts": 1}),
    )
    chat = {"model": "test", "max_tokens": 9, "messages": [{"role": "user", "content": "?"}]}
    return {
        "openai": lambda: [gpt.chat.completions.create(**chat).choices[0].message.content],
        "openai stream": lambda: (
            chunk.choices[0].delta.content for chunk in gpt.chat.completions.create(**chat, stream=True)
        ),
        "openai responses stream": lambda: (
            getattr(event, "delta", "") for event in gpt.responses.create(model="test", input="?", stream=True)
        ),
        "anthropic": lambda: [claude.messages.create(**chat).content[0].text],
        "anthropic stream": lambda: (
            event.delta.text
            for event in claude.messages.create(**chat, stream=True)
            if event.type == "content_block_delta"
        ),
        "gemini": lambda: [gemini.models.generate_content(model="test", contents="?").text],
        "gemini stream": lambda: (
            chunk.text for chunk in gemini.models.generate_content_stream(model="test", contents="?")
        ),
        "stripe": lambda: [payments.v1.payment_intents.create({"amount": 1, "currency": "eur"}).description],
        "s3": lambda: [s3.get_object(Bucket="backups", Key="note")["Body"].read().decode()],
    }


def main() -> None:
    """Make the calls that standard input names."""
    calls = create_calls(json.loads(sys.argv[1]))
    for line in sys.stdin:
        outcome = {"text": "", "error": "", "message": ""}
        try:
            for part in calls[line.strip()]():
                outcome["text"] += part
        except Exception as error:  # noqa: BLE001 - the test checks which exception it is
            outcome |= {"error": type(error).__name__, "message": str(error)}
        print(json.dumps(outcome), flush=True)


if __name__ == "__main__":
    main()
