"""Finding the address at which one instance of a service answers the application's requests without a load balancer."""

import asyncio
import contextlib
from typing import Final
from urllib.parse import urlsplit

from raftchaos.common.errors import Unreachable
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.results.service_map import MappedService, ServiceInstance
from raftchaos.onboarding.application import ApplicationDraft
from raftchaos.onboarding.browser import Browser
from raftchaos.onboarding.http_request import HttpRequest, Json

_TIMEOUT_SECONDS: Final = 5.0
_MAX_TRIED_ADDRESSES: Final = 8
_KINDS_ON_THE_HOST: Final = (ServiceKind.UNIT, ServiceKind.PROGRAM)


async def find_instance_parameters(service: MappedService, draft: ApplicationDraft) -> Json | None:
    """Return how a probe reaches the instance on its own node, if the service has several and that is possible.

    The application's reads must get the same status and media type from an instance as at its usual address.
    Credentials are never sent to another address, and a container has a loopback of its own.
    """
    if len(service.instances) <= 1 or draft.secrets or service.kind not in _KINDS_ON_THE_HOST:
        return None
    base_url = urlsplit(draft.document["spec"]["baseUrl"])
    headers = {"Host": base_url.netloc}
    if base_url.scheme == "https":
        headers["X-Forwarded-Proto"] = "https"  # Many applications would otherwise redirect to HTTPS.
    candidates = _candidate_addresses(service)
    matches = await asyncio.gather(*(_answers_alike(f"http://{tried}", headers, draft) for tried, _ in candidates))
    if not any(matches):
        return None
    _, loopback = candidates[matches.index(True)]
    return {"url": f"http://{loopback}", "headers": headers}


def _candidate_addresses(service: MappedService) -> list[tuple[TcpAddress, TcpAddress]]:
    """Return the addresses to try from here, each with the loopback address at which every instance has that port."""
    loopbacks = [_loopback_addresses(instance) for instance in service.instances]
    common = set.intersection(*(set(by_address.values()) for by_address in loopbacks))
    candidates = {pair for by_address in loopbacks for pair in by_address.items() if pair[1] in common}
    return sorted(candidates, key=lambda pair: (pair[0].is_loopback, pair))[:_MAX_TRIED_ADDRESSES]


def _loopback_addresses(instance: ServiceInstance) -> dict[TcpAddress, TcpAddress]:
    return {
        address: address if address.is_loopback else TcpAddress("127.0.0.1", address.port)
        for address in instance.addresses
        if address.is_loopback or address.port in instance.wildcard_ports
    }


async def _answers_alike(origin: str, headers: dict[str, str], draft: ApplicationDraft) -> bool:
    reads = [(trial.request, trial.visit.response) for trial in draft.trials if trial.request.is_safe and trial.visit]
    common_headers = {**headers, **draft.document["spec"].get("headers", {})}
    async with contextlib.aclosing(Browser(origin)) as browser:
        for request, usual in reads:
            url = origin + request.url.removeprefix(request.origin)
            try:
                async with asyncio.timeout(_TIMEOUT_SECONDS):
                    page = await browser.send(HttpRequest(url, request.method, {**common_headers, **request.headers}))
            except Unreachable, TimeoutError:
                return False
            media_types = {response.headers.get("Content-Type", "").partition(";")[0] for response in (page, usual)}
            if page.status != usual.status or len(media_types) > 1:
                return False
    return bool(reads)
