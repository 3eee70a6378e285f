"""The service of somebody who is new: where it is, and what it answers now."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import re
import socket
import time
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

import psutil

from raftchaos.address import format_address, is_loopback, parse_address, parse_service
from raftchaos.errors import UsageError
from raftchaos.model.probe_failure_messages import describe_failure
from raftchaos.model.probe_failures import ResponseTimeout
from raftchaos.model.probes.base import is_url

if TYPE_CHECKING:
    from raftchaos.model.resolved import ResolvedProbe

_LOOPBACK: Final = "127.0.0.1"
_PATIENCE: Final = 5.0
"""Seconds that an answer may take."""


class Service(NamedTuple):
    """A service, and where it answers."""

    host: str
    port: int
    url: str
    """Empty: it does not speak HTTP."""
    guessed: bool = False
    """Whether nobody has said that it speaks HTTP."""

    @property
    def here(self) -> bool:
        """Whether its address is one of this machine."""
        return reached_from(self.host, self.port) == _LOOPBACK

    def __str__(self) -> str:
        return self.url or format_address(self.host, self.port)


class Seen(NamedTuple):
    """What a service says when it is asked once."""

    status: int = 0
    """0: it gave no answer over HTTP."""
    milliseconds: float = 0
    problem: str = ""
    """Why it gave none."""


def read_service(text: str) -> Service:
    """The service at a URL or HOST:PORT. Raises UsageError."""
    text = text.strip()
    refuse_unix(text, "a probe asks over TCP: name the web server in front of it, or let it listen at a port, too")
    url = text
    guessed = False
    if "://" not in text:
        address, slash, _ = text.partition("/")
        parse_address(address, what="the service")
        url = f"http://{text}{'' if slash else '/'}"
        guessed = not slash
    if not is_url(url):
        raise UsageError(f"found {text[:80]!r} for the service, expected a URL such as http://127.0.0.1:8080/")
    parts = urlsplit(url)
    return Service(str(parts.hostname), parts.port or (443 if parts.scheme == "https" else 80), url, guessed)


def refuse_unix(text: str, hint: str) -> None:
    """Raises UsageError for the path of a Unix socket."""
    if re.match(r"/|\./|unix:|http\+unix:", text):
        raise UsageError(f"found the Unix socket {text[:80]!r}, expected a TCP port", hint=hint)


async def look(service: Service) -> tuple[Service, Seen]:
    """The service, without a URL if it turns out not to speak HTTP, and what it answers to one request."""
    from raftchaos.model.probes.http import HttpParameters
    from raftchaos.probes.asking import Allowed, CannotAsk
    from raftchaos.probes.means import Own
    from raftchaos.probes.reaching import Unreached, Way

    way = Way(Own(Allowed()))
    began = time.monotonic()
    try:
        async with asyncio.timeout(_PATIENCE):
            try:
                answer = await way.fetch(HttpParameters(url=service.url), service.url)
                return service, Seen(answer.status, 1000 * (time.monotonic() - began))
            except Unreached as error:
                problem = describe_failure(error.failure)
            if service.guessed:
                await way.connect(service.host, service.port)
                return service._replace(url=""), Seen(problem="it accepts connections, and does not speak HTTP")
    except (CannotAsk, Unreached) as error:
        problem = describe_failure(error.failure)
    except TimeoutError:
        problem = describe_failure(ResponseTimeout(_PATIENCE))
    return service, Seen(problem=problem)


async def problems_now(probe: ResolvedProbe, dependencies: Iterable[str]) -> list[str]:
    """What is wrong now: with the service, as this probe sees it, and with the way from here to its dependencies."""
    from raftchaos.probes.asking import Allowed
    from raftchaos.probes.serving import question_of, reading

    failure = (await reading(probe.name, probe, question_of(probe, Allowed()))).failure
    service = ""
    if failure is not None:
        service = f"the service is not healthy, and no experiment begins until it is: {describe_failure(failure)}"
    ways = await asyncio.gather(*map(_no_way_to, dependencies))
    return [problem for problem in (service, *ways) if problem]


async def _no_way_to(address: str) -> str:
    from raftchaos.probes.asking import Allowed, CannotAsk
    from raftchaos.probes.means import Own
    from raftchaos.probes.reaching import Unreached, Way

    way = Way(Own(Allowed(link_local=True)))
    try:
        async with asyncio.timeout(_PATIENCE):
            await way.connect(*parse_service(address)[:2])
    except (CannotAsk, Unreached) as error:
        return f"a proxy cannot relay to {address} from here: {describe_failure(error.failure)}"
    except TimeoutError:
        return f"a proxy cannot relay to {address} from here: no answer"
    return ""


def reached_from(host: str, port: int) -> str:
    """The address of this machine at which a service there can reach it: loopback for one on this machine."""
    with contextlib.suppress(OSError):
        found = socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM)
        family, _, _, _, where = min(found, key=lambda one: one[0] != socket.AF_INET)
        with socket.socket(family, socket.SOCK_DGRAM) as route:
            route.connect(where)  # sends nothing
            own = str(route.getsockname()[0])
        if not is_loopback(own) and own != where[0]:
            return own
    return _LOOPBACK


def container_behind(port: int, commands: Iterable[Sequence[str]]) -> str:
    """The address of the container that has this port of the machine, by the command lines of Docker's proxies; empty
    if none has."""
    for words in commands:
        options = dict(itertools.pairwise(words))
        if words and words[0].endswith("docker-proxy") and options.get("-host-port") == str(port):
            return options.get("-container-ip", "")
    return ""


def commands() -> list[list[str]]:
    """The command lines of all processes that this user may see."""
    return [process.info["cmdline"] for process in psutil.process_iter(["cmdline"]) if process.info["cmdline"]]
