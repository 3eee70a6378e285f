"""The templates for external providers, against chat services that use OpenAI's SDK and a stub of a model."""

import contextlib
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftchaos.common.subprocesses.ports import free_port
from tests.applications.installation import install_from_pypi
from tests.support.paths import REPOSITORY_ROOT
from tests.support.services.real_servers import running_server
from tests.support.template_runner import TemplateRunner

pytestmark = pytest.mark.release

StartChat = Callable[[str], None]
"""Starts the service with this name in `chat_service.SERVICES`."""


@pytest.fixture
def start_chat(template: TemplateRunner, tmp_path: Path) -> Iterator[StartChat]:
    """Start a model with the proxy `provider`, and provide a function that starts a service which calls it."""
    python = install_from_pypi("provider-sdks") / "python"
    # The first import compiles the SDK, which can take longer than a server may need to start.
    subprocess.run([python, "-c", "import openai.resources.chat"], check=True, timeout=600)
    with contextlib.ExitStack() as stack:
        model_port = free_port()
        model = [sys.executable, "-m", "raftchaos.cli.demo.llm_stub", "model", f"--port={model_port}"]
        stack.enter_context(running_server(tmp_path, model_port, *model))
        model_url = f"http://127.0.0.1:{template.start_peer('provider', model_port)}/v1"

        def start(name: str) -> None:
            port = template.service_port
            program = [str(python), "-m", "tests.support.services.provider_sdks.chat_service"]
            command = ["env", f"PYTHONPATH={REPOSITORY_ROOT}", *program, name, str(port), model_url]
            stack.enter_context(running_server(tmp_path, port, *command))

        yield start


@pytest.mark.template("provider-down", "failed")
@pytest.mark.parametrize(
    ("service", "step"), [("unhandled-status", "it is down"), ("completing-without-timeout", "it is back, but slow")]
)
def test_provider_down_fails_a_service_without_a_fallback_or_a_timeout(
    template: TemplateRunner, start_chat: StartChat, service: str, step: str
) -> None:
    start_chat(service)
    template.run(breaks_in=step)


@pytest.mark.template("provider-down", "passed")
def test_provider_down_passes_a_service_that_has_both_and_is_always_slow(
    template: TemplateRunner, start_chat: StartChat
) -> None:
    start_chat("completing-slowly")
    # The probes of so slow a service leave no gaps, so the call of an earlier request could be that of a poller.
    template.run(is_ready=True)


@pytest.mark.template("rate-limited", "failed")
def test_rate_limited_fails_a_service_that_retries_at_once(template: TemplateRunner, start_chat: StartChat) -> None:
    start_chat("retrying-at-once")
    template.run()


@pytest.mark.template("rate-limited", "passed")
def test_rate_limited_passes_a_service_that_waits(template: TemplateRunner, start_chat: StartChat) -> None:
    start_chat("retrying-when-asked")
    template.run()


@pytest.mark.template("malformed-response", "failed")
@pytest.mark.parametrize(
    ("service", "step"),
    [("unhandled-invalid-json", "the JSON ends early"), ("unhandled-missing-arguments", "a call without arguments")],
)
def test_malformed_response_fails_a_service_that_trusts_the_response(
    template: TemplateRunner, start_chat: StartChat, service: str, step: str
) -> None:
    start_chat(service)
    template.run(breaks_in=step)


@pytest.mark.template("malformed-response", "passed")
def test_malformed_response_passes_a_service_that_handles_it(template: TemplateRunner, start_chat: StartChat) -> None:
    start_chat("completing")
    template.run()


@pytest.mark.template("stream-cut", "failed")
def test_stream_cut_fails_a_service_that_returns_half_an_answer(
    template: TemplateRunner, start_chat: StartChat
) -> None:
    start_chat("streaming-without-end-check")
    template.run(breaks_in="it ends without saying so")


@pytest.mark.template("stream-cut", "passed")
def test_stream_cut_passes_a_service_that_checks_the_end(template: TemplateRunner, start_chat: StartChat) -> None:
    start_chat("streaming")
    template.run()


@pytest.mark.template("stream-stalls", "failed")
def test_stream_stalls_fails_a_service_that_waits_forever(template: TemplateRunner, start_chat: StartChat) -> None:
    start_chat("streaming-without-timeout")
    template.run()


@pytest.mark.template("stream-stalls", "passed")
def test_stream_stalls_passes_a_service_with_a_timeout(template: TemplateRunner, start_chat: StartChat) -> None:
    start_chat("streaming")
    template.run()
