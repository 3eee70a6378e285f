"""The operator's HTTPS server.

It serves health checks and metrics without authentication. It also serves the admission webhook, which only the
Kubernetes API server may call.
"""

import json
import logging
from collections.abc import AsyncGenerator, Callable
from contextlib import asynccontextmanager
from typing import Final

from aiohttp import web

from raftchaos.common.errors import Forbidden, HostEnvironmentError, UsageError
from raftchaos.common.http_server.bodies import read_body
from raftchaos.common.http_server.problems import problem_middleware
from raftchaos.common.http_server.server import HttpServer
from raftchaos.common.network.address import parse_address
from raftchaos.operator.admission import AdmissionWebhook
from raftchaos.operator.metrics import OperatorMetrics
from raftchaos.operator.webhook_config import WebhookRegistrar

_MAX_REVIEW_BYTES: Final = 4 * 1024 * 1024
"""The size limit of an AdmissionReview, which holds the old and the new version of a resource (up to 1.5 MiB each)."""
_API_SERVER_CALLER: Final = "the API server"

log = logging.getLogger(__name__)


@asynccontextmanager
async def serve_https(
    listen: str,
    registrar: WebhookRegistrar,
    admission: AdmissionWebhook,
    metrics: OperatorMetrics,
    ready: Callable[[], bool],
) -> AsyncGenerator[str]:
    """Serve at `listen` (HOST:PORT) for the duration of the context, and yield the actual address.

    `ready` returns whether the operator has loaded the resources from the API server.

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
        return web.Response(body=metrics.render(), content_type="text/plain", charset="utf-8")

    async def review(request: web.Request) -> web.StreamResponse:
        key = request.match_info["key"]
        if not registrar.is_valid_key(key):
            raise Forbidden("only the API server may call this endpoint, at the path in the webhook configuration")
        server.mark_authenticated(request, _API_SERVER_CALLER)
        body = await read_body(request, _MAX_REVIEW_BYTES)
        try:
            return web.json_response(await admission.review(json.loads(body), key))
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
            log.warning("received an invalid AdmissionReview: %r", error)
            raise UsageError("the request is not a valid AdmissionReview (admission.k8s.io/v1)") from error

    server = HttpServer(problem_middleware)
    for method, path, handler in (
        ("GET", "/healthz", liveness),
        ("GET", "/readyz", readiness),
        ("GET", "/metrics", scrape),
        ("POST", "/admission/{key}", review),
    ):
        server.router.add_route(method, path, handler)
    host, port = parse_address(listen, what="--listen", any_port=True)
    try:
        port = await server.listen(host, port, registrar.tls_context)
    except OSError as error:
        raise HostEnvironmentError(f"cannot listen at {listen}: {error.strerror}") from error
    try:
        yield f"{host}:{port}"
    finally:
        await server.close()
