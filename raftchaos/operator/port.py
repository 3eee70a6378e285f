"""The operator's HTTPS server: public health checks and metrics, and the admission webhook for the API server."""

from __future__ import annotations

import json
import logging
from collections.abc import AsyncGenerator, Callable
from contextlib import asynccontextmanager
from typing import Final

from aiohttp import web

from raftchaos.address import parse_address
from raftchaos.errors import Forbidden, MachineUnusable, UsageError
from raftchaos.http_server.bodies import data_of
from raftchaos.http_server.port import HttpPort
from raftchaos.http_server.problems import problems
from raftchaos.operator.admission import Admission
from raftchaos.operator.metrics import OperatorMetrics
from raftchaos.operator.registration import Registration

_REVIEW: Final = 4 * 1024 * 1024
"""A Kubernetes resource has at most 1.5 MiB, and a review contains both its old and its new version."""
_API_SERVER: Final = "the API server"

log = logging.getLogger(__name__)


@asynccontextmanager
async def serving(
    listen: str, registrar: Registration, admission: Admission, metrics: OperatorMetrics, ready: Callable[[], bool]
) -> AsyncGenerator[str, None]:
    """Serve at `listen` (HOST:PORT) for the duration of the context, and yield the actual address.

    Raises:
        HostEnvironmentError: The port cannot be opened.
    """

    async def liveness(_: web.Request) -> web.StreamResponse:
        return web.Response(text="ok\n")

    async def readiness(_: web.Request) -> web.StreamResponse:
        return (
            web.Response(text="ok\n")
            if ready()
            else web.Response(status=503, text="the API server is not responding\n")
        )

    async def scrape(_: web.Request) -> web.StreamResponse:
        return web.Response(body=metrics.text(), content_type="text/plain", charset="utf-8")

    async def review(request: web.Request) -> web.StreamResponse:
        key = request.match_info["key"]
        if not registrar.knows(key):
            raise Forbidden("only the API server may call this endpoint, at the path in the webhook configuration")
        server.remember(request, _API_SERVER)
        body = await data_of(request, _REVIEW)
        try:
            return web.json_response(await admission.answer(json.loads(body), key))
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
            log.warning("found an invalid AdmissionReview: %r", error)
            raise UsageError("found no AdmissionReview of admission.k8s.io/v1") from error

    server = HttpPort(problems)
    for method, path, handler in (
        ("GET", "/healthz", liveness),
        ("GET", "/readyz", readiness),
        ("GET", "/metrics", scrape),
        ("POST", "/admission/{key}", review),
    ):
        server.router.add_route(method, path, handler)
    host, port = parse_address(listen, what="--listen", any_port=True)
    try:
        port = await server.listen(host, port, registrar.context)
    except OSError as error:
        raise MachineUnusable(f"cannot listen at {listen}: {error.strerror}") from error
    try:
        yield f"{host}:{port}"
    finally:
        await server.close()
