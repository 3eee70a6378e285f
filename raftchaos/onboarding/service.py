"""The service that a new user wants to test: parsing its address, and checking how it responds."""

import asyncio
import re
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import parse_address
from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.probes.catalog.base import is_url
lazy from raftchaos.probes.access.interface import ProbePolicy
lazy from raftchaos.probes.runtime.runner import create_prober, run_probe_once
lazy from raftchaos.probes.spec.resolved import ResolvedProbe


class Service(NamedTuple):
    """The location of the service under test."""

    host: str
    port: int
    url: str


def parse_service_location(text: str) -> Service:
    """Parse the service's URL or HOST:PORT.

    Raises:
        UsageError: The text is neither.
    """
    text = text.strip()
    if re.match(r"/|\./|unix:|http\+unix:", text):
        raise UsageError(
            f"found the Unix socket {text[:80]!r}, expected a TCP port",
            hint="probes connect over TCP: name the web server in front of it, or let it also listen on a port",
        )
    url = text
    if "://" not in text:
        address, slash, _ = text.partition("/")
        parse_address(address, what="the service")
        url = f"http://{text}{'' if slash else '/'}"
    if not is_url(url):
        raise UsageError(f"found {text[:80]!r} for the service, expected a URL such as http://127.0.0.1:8080/")
    parts = urlsplit(url)
    return Service(str(parts.hostname), parts.port or (443 if parts.scheme == "https" else 80), url)


async def check_readiness(probes: Iterable[ResolvedProbe], secret_dir: Path) -> list[str]:
    """Return a problem for each of the probes that fails now, and so would keep an experiment from beginning."""
    problems = await asyncio.gather(*(_check_probe(probe, secret_dir) for probe in probes))
    return [problem for problem in problems if problem]


async def _check_probe(probe: ResolvedProbe, secret_dir: Path) -> str | None:
    """Run a probe as a peer would, including its login. Return why it failed, or None if it passed."""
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
