"""Middleware that turns every error into a problem+json response (RFC 9457), never into a traceback."""

import json
import logging
from collections.abc import Awaitable, Callable

from aiohttp import web

from raftchaos.common.errors import Busy, NoQuorum, NotFound, RaftchaosError, UsageError

log = logging.getLogger(__name__)

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

CONTENT_TYPE = "application/problem+json"
RETRY_AFTER_SECONDS = "1"


def problem_response(error: RaftchaosError, *, status: int = 0) -> web.Response:
    """Return the response for an error. A nonzero `status` overrides the HTTP status of the error's class."""
    http_status = status or error.spec.http_status
    body = {**error.problem(), "status": http_status}
    headers = {"Retry-After": RETRY_AFTER_SECONDS} if isinstance(error, NoQuorum | Busy) else None
    return web.Response(body=json.dumps(body).encode(), status=http_status, content_type=CONTENT_TYPE, headers=headers)


@web.middleware
async def problem_middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Convert the exceptions of a handler into responses. Connection resets and timeouts are left to aiohttp."""
    try:
        return await handler(request)
    except RaftchaosError as error:
        return problem_response(error)
    except web.HTTPException as error:
        return _http_exception_response(request, error)
    except ConnectionResetError, TimeoutError:
        raise
    except Exception:
        # This is a bug. The traceback goes to the log, and the caller gets no internal details.
        log.exception("the request %s %s failed", request.method, request.path)
        return problem_response(RaftchaosError("the peer failed to handle the request; its log has the details"))


def _http_exception_response(request: web.Request, error: web.HTTPException) -> web.StreamResponse:
    """Return the response for an error that aiohttp raised, such as an unknown path or an oversized body."""
    path = request.path[:200]
    if isinstance(error, web.HTTPMethodNotAllowed):
        allowed_methods = ", ".join(sorted(error.allowed_methods))
        hint = f"use one of: {allowed_methods}"
        message = f"the method {error.method} is not allowed for {path}, expected {allowed_methods}"
        response = problem_response(UsageError(message, hint=hint), status=405)
        response.headers["Allow"] = allowed_methods
        return response
    if isinstance(error, web.HTTPNotFound):
        return problem_response(
            NotFound(f"there is no {path} in this API", hint="GET /api/v1/openapi.json lists all paths")
        )
    if error.status >= 400:
        return problem_response(UsageError(f"{error.status}: {error.reason}"), status=error.status)
    return error
