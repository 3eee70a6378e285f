"""The service that a new user wants to test: parsing its address, and checking how it responds."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import re
import socket
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

import psutil

from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import format_address, is_loopback, parse_address, parse_service
from raftchaos.probes.catalog.base import is_url
from raftchaos.probes.results.probe_failure_text import describe_failure
from raftchaos.probes.results.probe_failures import ResponseTimeout

if TYPE_CHECKING:
    from raftchaos.probes.spec.resolved import ResolvedProbe

_LOOPBACK: Final = "127.0.0.1"
_TIMEOUT_SECONDS: Final = 5.0
"""The time allowed for a connection or a response."""


class Service(NamedTuple):
    """The location of the service under test."""

    host: str
    port: int
    url: str
    """The service's URL, or empty if it does not speak HTTP."""
    http_assumed: bool = False
    """Whether HTTP is only an assumption, because the user gave just HOST:PORT."""

    @property
    def is_local(self) -> bool:
        """Whether the service runs on this machine."""
        return local_address_for(self.host, self.port) == _LOOPBACK

    def __str__(self) -> str:
        return self.url or format_address(self.host, self.port)


class ServiceObservation(NamedTuple):
    """The outcome of a single request to the service."""

    status: int = 0
    """The HTTP status, or 0 if there was no HTTP response."""
    milliseconds: float = 0
    """The response time."""
    problem: str | None = None
    """The reason why there was no HTTP response."""


def parse_service_location(text: str) -> Service:
    """Parse the service's URL or HOST:PORT.

    Raises:
        UsageError: The text is neither.
    """
    text = text.strip()
    reject_unix_socket(
        text, "probes connect over TCP: name the web server in front of it, or let it also listen on a port"
    )
    url = text
    http_assumed = False
    if "://" not in text:
        address, slash, _ = text.partition("/")
        parse_address(address, what="the service")
        url = f"http://{text}{'' if slash else '/'}"
        http_assumed = not slash
    if not is_url(url):
        raise UsageError(f"found {text[:80]!r} for the service, expected a URL such as http://127.0.0.1:8080/")
    parts = urlsplit(url)
    return Service(str(parts.hostname), parts.port or (443 if parts.scheme == "https" else 80), url, http_assumed)


def reject_unix_socket(text: str, hint: str) -> None:
    """Raise `UsageError` if `text` is the path of a Unix socket."""
    if re.match(r"/|\./|unix:|http\+unix:", text):
        raise UsageError(f"found the Unix socket {text[:80]!r}, expected a TCP port", hint=hint)


async def observe_service(service: Service) -> tuple[Service, ServiceObservation]:
    """Send one request to the service, and return the service and the outcome.

    If HTTP was only assumed and the service does not speak it, the returned service has no URL.
    """
    from raftchaos.probes.catalog.http import HttpParameters
    from raftchaos.probes.http.service_client import ServiceClient, ServiceUnreachableError
    from raftchaos.probes.probers.base import ProbePolicy, ProbeUnavailableError
    from raftchaos.probes.runtime.access import DirectAccess

    client = ServiceClient(DirectAccess(ProbePolicy()))
    started_at = time.monotonic()
    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            try:
                response = await client.fetch(HttpParameters(url=service.url), service.url)
                return service, ServiceObservation(response.status, 1000 * (time.monotonic() - started_at))
            except ServiceUnreachableError as error:
                problem = describe_failure(error.failure)
            if service.http_assumed:
                await client.check_connection(service.host, service.port)
                return service._replace(url=""), ServiceObservation(
                    problem="it accepts connections, but does not speak HTTP"
                )
    except (ProbeUnavailableError, ServiceUnreachableError) as error:
        problem = describe_failure(error.failure)
    except TimeoutError:
        problem = describe_failure(ResponseTimeout(_TIMEOUT_SECONDS))
    return service, ServiceObservation(problem=problem)


async def check_readiness(probes: Iterable[ResolvedProbe], dependencies: Iterable[str], secret_dir: Path) -> list[str]:
    """Return the problems that would currently hinder an experiment.

    There is one problem for each of the `probes` (the service's health checks) that fails, and one for each address in
    `dependencies` that this machine cannot connect to.
    """
    problems = await asyncio.gather(
        *(_check_probe(probe, secret_dir) for probe in probes), *map(_check_reachable, dependencies)
    )
    return [problem for problem in problems if problem]


async def _check_probe(probe: ResolvedProbe, secret_dir: Path) -> str | None:
    """Run a probe as a peer would, including its login. Return why it failed, or None if it passed."""
    from raftchaos.probes.probers.base import ProbePolicy
    from raftchaos.probes.runtime.runner import create_prober, run_probe_once

    prober = create_prober(probe, ProbePolicy(secret_dir=secret_dir))
    try:
        failure = (await run_probe_once(probe.name, probe, prober)).failure
    finally:
        await prober.close()
    if failure is None:
        return None
    return (
        f"the service is not healthy, and no experiment begins until it is: {probe.name}: {describe_failure(failure)}"
    )


async def _check_reachable(address: str) -> str | None:
    """Return why this machine cannot connect to `address`, or None if it can."""
    from raftchaos.probes.http.service_client import ServiceClient, ServiceUnreachableError
    from raftchaos.probes.probers.base import ProbePolicy, ProbeUnavailableError
    from raftchaos.probes.runtime.access import DirectAccess

    client = ServiceClient(DirectAccess(ProbePolicy(allow_link_local=True)))
    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            host, port, _ = parse_service(address)
            await client.check_connection(host, port)
    except (ProbeUnavailableError, ServiceUnreachableError) as error:
        return f"a proxy cannot relay to {address} from here: {describe_failure(error.failure)}"
    except TimeoutError:
        return f"a proxy cannot relay to {address} from here: no answer"
    return None


def local_address_for(host: str, port: int) -> str:
    """Return the address at which a service on `host` can reach this machine, or 127.0.0.1 if the service is local."""
    with contextlib.suppress(OSError):
        address_infos = socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM)
        # IPv4 addresses are preferred.
        family, _, _, _, remote_address = min(address_infos, key=lambda address_info: address_info[0] != socket.AF_INET)
        with socket.socket(family, socket.SOCK_DGRAM) as udp_socket:
            udp_socket.connect(remote_address)  # Connecting a UDP socket selects a route without sending anything.
            local_host = str(udp_socket.getsockname()[0])
        if not is_loopback(local_host) and local_host != remote_address[0]:
            return local_host
    return _LOOPBACK


def container_address(port: int, command_lines: Iterable[Sequence[str]]) -> str | None:
    """Return the IP address of the Docker container whose port is published as `port`, or None if there is none.

    The address is taken from the command line of the matching docker-proxy process.
    """
    for arguments in command_lines:
        options = dict(itertools.pairwise(arguments))
        if arguments and arguments[0].endswith("docker-proxy") and options.get("-host-port") == str(port):
            return options.get("-container-ip")
    return None


def process_command_lines() -> list[list[str]]:
    """Return the command lines of all processes that are visible to this user."""
    return [process.info["cmdline"] for process in psutil.process_iter(["cmdline"]) if process.info["cmdline"]]
