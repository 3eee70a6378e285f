"""Finding the address at which one instance of a service answers the application's requests without a load balancer."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from typing import Final
from urllib.parse import urlsplit

from raftchaos.common.errors import Unreachable
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.results.service_map import MappedService
from raftchaos.onboarding.application import ApplicationDraft
from raftchaos.onboarding.browser import Browser
from raftchaos.onboarding.http_request import HttpRequest, Json
from raftchaos.onboarding.service_plan import ServicePlan

_TIMEOUT_SECONDS: Final = 5.0
_MAX_TRIED_ADDRESSES: Final = 8
_KINDS_WITH_STABLE_ADDRESSES: Final = (ServiceKind.UNIT, ServiceKind.PROGRAM)


async def with_instance_parameters(plan: ServicePlan, draft: ApplicationDraft) -> ServicePlan:
    """Return a plan that knows how to reach each instance that gets faults, if the service has several."""
    if len(plan.service.instances) <= 1:
        return plan
    parameters_by_node = {}
    for node in {plan.service.nodes[0], *(dependency.node for dependency in plan.dependencies)}:
        if parameters := await _find_instance_parameters(plan.service, node, draft):
            parameters_by_node[node] = parameters
    return plan._replace(instance_parameters=parameters_by_node)


async def _find_instance_parameters(service: MappedService, node: str, draft: ApplicationDraft) -> Json | None:
    """Return the parameters with which an `http` probe reaches the instance on a node, or None if none work from here.

    The application's reads must get the same status and media type as at its usual address. Credentials are never sent
    to another address, and that of a container would not outlast its restart.
    """
    if draft.secrets or service.kind not in _KINDS_WITH_STABLE_ADDRESSES:
        return None
    base_url = urlsplit(draft.document["spec"]["baseUrl"])
    headers = {"Host": base_url.netloc}
    if base_url.scheme == "https":
        headers["X-Forwarded-Proto"] = "https"  # Many applications would otherwise redirect to HTTPS.
    addresses = {address for instance in service.instances if instance.node == node for address in instance.addresses}
    origins = _candidate_origins(list(addresses))
    matches = await asyncio.gather(*(_answers_alike(origin, headers, draft) for origin in origins))
    return {"url": origins[matches.index(True)], "headers": headers} if any(matches) else None


def _candidate_origins(addresses: Sequence[TcpAddress]) -> list[str]:
    ordered = sorted(addresses, key=lambda address: (address.is_loopback, address))
    return [f"http://{address}" for address in ordered[:_MAX_TRIED_ADDRESSES]]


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
