"""Handlers for the autopilot's settings, and for a peer that asks to rejoin its cluster."""

import ssl
from collections.abc import Mapping
from typing import Any, Final

from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.auth import unvouched_key
from raftchaos.api.context import Context, await_write, json_response, read_state
from raftchaos.api.requests import parse_body
from raftchaos.api.views import autopilot_view
from raftchaos.client.messages.autopilot import AutopilotBody, RejoinBody, RejoinResponse
from raftchaos.cluster.state_machine.commands import ConfigureAutopilot
from raftchaos.common.errors import Unauthenticated
from raftchaos.common.identity.callers import CALLER, CERTIFICATE, Caller
from raftchaos.common.identity.roles import Role
from raftchaos.common.identity.subjects import peer_mismatch, subject_of

_NEW_PEER_HINT: Final = "a new peer joins with a join token"


async def show(context: Context, request: web.Request) -> web.StreamResponse:
    """Show the autopilot's settings, and the latest changes of the members."""
    read = await read_state(context, request)
    return json_response(autopilot_view(read.state, read.envelope))


async def configure(context: Context, request: web.Request) -> web.StreamResponse:
    """Change the autopilot's settings."""
    body = await parse_body(request, AutopilotBody)
    command = ConfigureAutopilot(body.enabled, body.voters, body.remove_after_seconds)
    await await_write(context, context.services.execute(command))
    return json_response(autopilot_view(context.services.state, context.envelope_after_write))


async def rejoin(context: Context, request: web.Request) -> web.StreamResponse:
    """Reconnect a peer that has lost contact, or was removed automatically. It must present its own certificate."""
    services = context.services
    certificate = None if services.insecure else _client_certificate(request)
    body = await parse_body(request, RejoinBody)
    is_expired = False
    if certificate is not None:
        _check_holder(certificate, body, services.cluster)
        is_expired = ssl.cert_time_to_seconds(certificate["notAfter"]) * 1000 < context.now_ms()
        if (key := unvouched_key(services, request)) is not None:
            recertification = services.admission.recertify(body, key, is_certificate_expired=is_expired)
            return json_response(replace(await await_write(context, recertification), **context.envelope_after_write))
        CALLER.set(Caller(body.name, Role.VIEWER, request.remote or "", CERTIFICATE))
    outcome = await await_write(context, services.admission.readmit(body, is_certificate_expired=is_expired))
    return json_response(RejoinResponse(outcome, **context.envelope_after_write))


def _client_certificate(request: web.Request) -> Mapping[str, Any]:
    """Return the caller's verified certificate. Raise `Unauthenticated` if there is none."""
    transport = request.transport
    certificate: Mapping[str, Any] | None = None if transport is None else transport.get_extra_info("peercert")
    if not certificate:
        raise Unauthenticated("the request has no client certificate, expected that of a peer", hint=_NEW_PEER_HINT)
    return certificate


def _check_holder(certificate: Mapping[str, Any], body: RejoinBody, cluster: str) -> None:
    """Raise `Unauthenticated` unless the certificate is that of the peer which the body names."""
    if problem := peer_mismatch(subject_of(certificate), cluster=cluster, name=body.name, directory=body.directory_id):
        raise Unauthenticated(f"the caller cannot rejoin as {body.name}: {problem}", hint=_NEW_PEER_HINT)
