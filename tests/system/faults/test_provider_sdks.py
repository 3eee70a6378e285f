"""Tests of faults as the real SDKs of providers see them, under `raftchaos exec` and with a proxy as their endpoint.

The providers are local stand-ins, which a forward proxy makes reachable under their real host names.
"""

import contextlib
import json
import os
import select
import ssl
import subprocess
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from raftchaos.common.identity.certificates import create_server_certificate
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from tests.applications.installation import install_from_npm, install_from_pypi
from tests.support.processes.cluster_driver import Cluster, orchestration, wait_until
from tests.support.requirements import find_program
from tests.support.services import provider_sdks
from tests.support.services.forward_proxy import forward_proxy, serving
from tests.support.services.provider_sdks.stand_in import TEXT, WORDS, ProviderStandIn

LANGUAGES = ("python", "node")
PROGRAMS = Path(provider_sdks.__file__).parent
TIMEOUT_SECONDS = 120
HOSTS = {
    "openai": "api.openai.com",
    "anthropic": "api.anthropic.com",
    "gemini": "generativelanguage.googleapis.com",
    "stripe": "api.stripe.com",
    "s3": "*.s3.amazonaws.com",
}
STREAMS = ("openai stream", "openai responses stream", "anthropic stream", "gemini stream")
EVENTS_WITH_TWO_WORDS = {"openai": 2, "anthropic": 5, "gemini": 2}
INJECTED = "injected by an experiment"


class Outcome(NamedTuple):
    """The text that a call received, and the class and message of its exception, if any."""

    text: str
    error: str = ""
    message: str = ""


@dataclass(frozen=True)
class Providers:
    """The stand-ins, and a peer that reaches them."""

    cluster: Cluster
    https: ProviderStandIn
    plain_port: int
    ca_file: Path
    forward_proxy: str


@dataclass(frozen=True)
class SdkProgram:
    """A running program of `provider_sdks`."""

    language: str
    process: subprocess.Popen[str]
    cluster: Cluster
    proxies: Mapping[str, str]
    """The name of the proxy for each provider that the program can call."""

    def call(self, name: str) -> Outcome:
        assert self.process.stdout is not None
        print(name, file=self.process.stdin, flush=True)
        assert select.select([self.process.stdout], [], [], TIMEOUT_SECONDS)[0], f"the call {name} has not ended"
        return Outcome(**json.loads(self.process.stdout.readline()))

    @contextlib.contextmanager
    def under_fault(self, fault: str, parameters_by_provider: Mapping[str, Mapping[str, Any]]) -> Iterator[None]:
        """Keep a fault active on the proxies of some providers."""
        peer = self.cluster["node-1"]
        steps = [
            {"name": name, "scenario": fault, "durationSeconds": 600, "parameters": {"proxy": proxy, **parameters}}
            for name, parameters in parameters_by_provider.items()
            if (proxy := self.proxies.get(name))
        ]

        def count_active() -> int:
            return len(peer.injected_faults())

        tasks = [self.cluster.submit(orchestration("parallel", [step])) for step in steps]
        try:
            wait_until(lambda: count_active() == len(steps), TIMEOUT_SECONDS, f"{fault} is active")
            yield
        finally:
            for task in tasks:
                peer.post(f"/api/v1/tasks/{task}/cancel", timeout=TIMEOUT_SECONDS)
            for task in tasks:
                self.cluster.wait_task(task, TIMEOUT_SECONDS)


@pytest.fixture(scope="module")
def providers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Providers]:
    folder = tmp_path_factory.mktemp("providers")
    key, certificate = create_server_certificate(list(HOSTS.values()))
    (folder / "key.pem").write_bytes(key)
    (folder / "ca.pem").write_bytes(certificate)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(folder / "ca.pem", folder / "key.pem")
    https = ProviderStandIn(tls)
    with serving(https) as port, serving(ProviderStandIn(None)) as plain_port, forward_proxy(port) as forward_url:
        cluster = Cluster(folder)
        try:
            with pytest.MonkeyPatch.context() as patch:
                patch.setenv("https_proxy", forward_url)
                patch.setenv("no_proxy", "127.0.0.1")
                cluster.start(1)
            yield Providers(cluster, https, plain_port, folder / "ca.pem", forward_url)
        finally:
            cluster.end()


@contextlib.contextmanager
def endpoint_proxies(providers: Providers) -> Iterator[dict[str, str]]:
    """Add a proxy that is named after each provider, and yield their URLs."""
    peer = providers.cluster["node-1"]
    settings = {name: {"upstream": f"https://{host}", "ca": str(providers.ca_file)} for name, host in HOSTS.items()}
    # The Host header is part of S3's signature, and a proxy keeps that header only for a plain upstream.
    settings["s3"] = {"upstream": f"127.0.0.1:{providers.plain_port}"}
    proxies = [
        peer.post("/api/v1/proxies", {"name": name, "listen": "127.0.0.1:0", **fields}, TIMEOUT_SECONDS)
        for name, fields in settings.items()
    ]
    try:
        yield {proxy["name"]: f"http://{proxy['listen']}" for proxy in proxies}
    finally:
        for name in settings:
            peer.delete(f"/api/v1/proxies/{name}", TIMEOUT_SECONDS)


@pytest.fixture(
    scope="module", params=[f"{language}-{mode}" for language in LANGUAGES for mode in ("exec", "endpoint")]
)
def program(request: pytest.FixtureRequest, providers: Providers) -> Iterator[SdkProgram]:
    language, mode = request.param.split("-")
    environment = {"PATH": os.environ["PATH"], "HOME": str(providers.cluster.root)}
    if language == "python":
        names = list(HOSTS)
        command = [str(install_from_pypi("provider-sdks") / "python"), "-I", str(PROGRAMS / "python_sdks.py")]
    else:
        names = [name for name in HOSTS if name != "s3"]
        command = [str(find_program("node")), str(PROGRAMS / "node_sdks.js")]
        environment["NODE_PATH"] = str(install_from_npm("provider-sdks"))
    with contextlib.ExitStack() as stack:
        if mode == "exec":
            # The temporary proxies trust this CA on behalf of the program. The SDKs find the proxies' certificates in
            # their own CA bundles.
            options = [f"--peer=127.0.0.1:{providers.cluster['node-1'].api}", f"--ca-file={providers.ca_file}"]
            options += [f"--allow-host={HOSTS[name]}" for name in names]
            command = [sys.executable, "-m", "raftchaos.cli.main", "exec", *options, "--", *command, "{}"]
            environment = {**environment, "https_proxy": providers.forward_proxy}
            environment[RUNTIME_DIR_VARIABLE] = os.environ[RUNTIME_DIR_VARIABLE]
            proxies = {name: HOSTS[name].replace("*", "any") for name in names}
        else:
            command.append(json.dumps(stack.enter_context(endpoint_proxies(providers))))
            proxies = {name: name for name in names}
        process = stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment)
        )
        stack.callback(process.terminate)
        sdks = SdkProgram(language, process, providers.cluster, proxies)
        # Under `exec`, the first call to a provider creates its proxy.
        assert {name: sdks.call(name) for name in names} == dict.fromkeys(names, Outcome(TEXT))
        yield sdks


def test_each_sdk_recognizes_the_errors_of_its_provider(program: SdkProgram, providers: Providers) -> None:
    expected_errors = {
        "python": {
            "openai": "RateLimitError",
            "anthropic": "RateLimitError",
            "gemini": "ClientError",
            "stripe": "RateLimitError",
            "s3": "ClientError",
        },
        "node": {
            "openai": "RateLimitError",
            "anthropic": "RateLimitError",
            "gemini": "ApiError",
            "stripe": "StripeRateLimitError",
        },
    }[program.language]
    request_count = len(providers.https.requested_hosts)
    with program.under_fault("http_error", {name: {"provider": name, "statusCode": 429} for name in HOSTS}):
        outcomes = {name: program.call(name) for name in program.proxies}
    assert {name: outcome.error for name, outcome in outcomes.items()} == expected_errors
    assert all(INJECTED in outcome.message for outcome in outcomes.values()), outcomes
    assert len(providers.https.requested_hosts) == request_count


def test_an_error_event_is_raised_after_the_first_words(program: SdkProgram) -> None:
    expected_errors = {
        "python": ["APIError", "APIError", "APIStatusError", "ServerError"],
        "node": ["APIError", "APIError", "APIError", "ApiError"],
    }[program.language]
    parameters = {
        name: {"ending": "error", "provider": name, "afterEvents": count}
        for name, count in EVENTS_WITH_TWO_WORDS.items()
    }
    with program.under_fault("http_abort", parameters):
        outcomes = [program.call(name) for name in STREAMS]
    assert [outcome.text for outcome in outcomes] == ["".join(WORDS[:2])] * len(STREAMS)
    if program.language == "node" and outcomes[-1].message == "Incomplete JSON segment at the end":
        # Gemini's SDK for Node.js recognizes the error only if it does not arrive together with an event.
        outcomes.pop()
        expected_errors.pop()
    assert [outcome.error for outcome in outcomes] == expected_errors
    assert all(INJECTED in outcome.message for outcome in outcomes), outcomes


def test_a_truncated_compressed_body_reaches_the_json_parser(program: SdkProgram) -> None:
    expected_errors = {
        "python": {
            "openai": "JSONDecodeError",
            "anthropic": "JSONDecodeError",
            "gemini": "JSONDecodeError",
            "stripe": "APIError",
        },
        "node": {
            "openai": "SyntaxError",
            "anthropic": "SyntaxError",
            "gemini": "SyntaxError",
            "stripe": "StripeAPIError",
        },
    }[program.language]
    with program.under_fault("http_modify", {name: {"keepBytes": 10} for name in HOSTS}):
        assert {name: program.call(name).error for name in expected_errors} == expected_errors
        if "s3" in program.proxies:
            assert program.call("s3") == Outcome(TEXT[:10])


def test_all_calls_succeed_without_faults(program: SdkProgram, providers: Providers) -> None:
    names = [*program.proxies, *STREAMS]
    providers.https.requested_hosts.clear()
    assert {name: program.call(name) for name in names} == dict.fromkeys(names, Outcome(TEXT))
    assert set(providers.https.requested_hosts) <= {host.replace("*", "backups") for host in HOSTS.values()}
