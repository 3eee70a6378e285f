"""Handlers for sessions, tokens, client certificates and certificate authorities (CAs)."""

from typing import Final

from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.context import Context, await_write, json_response, read_state
from raftchaos.api.requests import parse_body
from raftchaos.api.scope import SCOPE
from raftchaos.client.messages.access import (
    Authorities,
    AuthorityView,
    CertificateBody,
    IssuedCertificate,
    JoinTokenBody,
    JoinTokenView,
    OwnedWorkView,
    RevokedToken,
    RotatedAuthority,
    SessionView,
    TokenBody,
    Tokens,
    TokenView,
)
from raftchaos.cluster.state.ownership import work_by_token
from raftchaos.common import limits
from raftchaos.common.errors import Unauthenticated
from raftchaos.common.http_server.problems import problem_response
from raftchaos.common.identity.callers import CALLER
from raftchaos.common.identity.tokens import token_reference
from raftchaos.common.schema.api_body import EmptyBody

_DEFAULT_TOKEN_LIFETIME_SECONDS: Final = 90 * 24 * 3600.0


async def session(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the caller's name and role, or 401 if the request has no credentials."""
    caller = CALLER.get()
    if caller is None:
        # Return the error, because raising it would count as a failed login. The web console calls this route only to
        # decide whether to show its sign-in form.
        return problem_response(Unauthenticated("you are not signed in", hint="sign in with a token"))
    token = context.services.state.access.tokens.get(caller.token)
    view = SessionView(
        name=caller.name,
        role=str(caller.role),
        node=context.services.name,
        cluster=context.services.cluster,
        expires_ms=token.expires_ms if token is not None else 0,
        namespace=None if (scope := SCOPE.get()) is None else scope.namespace,
    )
    return json_response(view, headers={"Cache-Control": "no-store"})


async def tokens(context: Context, request: web.Request) -> web.StreamResponse:
    """List all tokens, without their secrets."""
    read = await read_state(context, request)
    access = read.state.access
    now_ms = context.now_ms()
    owned_work = work_by_token(read.state)
    api_tokens = [
        TokenView(
            id=token.id,
            name=token.name,
            role=token.role,
            created_ms=token.created_ms,
            expires_ms=token.expires_ms,
            expired=token.expires_ms <= now_ms,
            created_by=token.created_by,
            owns=tuple(OwnedWorkView(work.kind, work.name) for work in owned_work.get(token.id, ())),
        )
        for _, token in sorted(access.tokens.items())
    ]
    join_tokens = [
        JoinTokenView(
            id=token.id,
            single_use=token.is_single_use,
            created_ms=token.created_ms,
            expires_ms=token.expires_ms,
            expired=token.expires_ms <= now_ms,
            used_by=token.used_by,
            created_by=token.created_by,
        )
        for _, token in sorted(access.join_tokens.items())
    ]
    return json_response(Tokens(tuple(api_tokens), tuple(join_tokens), **read.envelope))


async def create_token(context: Context, request: web.Request) -> web.StreamResponse:
    """Create an API token. Its secret is returned only in this response."""
    body = await parse_body(request, TokenBody)
    creation = context.services.access.create_token(
        body.name, body.role, body.ttl_seconds or _DEFAULT_TOKEN_LIFETIME_SECONDS, body.replaces
    )
    return json_response(replace(await await_write(context, creation), **context.envelope_after_write), status=201)


async def create_certificate(context: Context, request: web.Request) -> web.StreamResponse:
    """Issue a client certificate, which is listed and revoked like a token."""
    body = await parse_body(request, CertificateBody)
    seconds = body.ttl_seconds or _DEFAULT_TOKEN_LIFETIME_SECONDS
    creation = context.services.access.create_certificate(body.name, body.role, seconds, body.csr)
    chain, authorities = await await_write(context, creation)
    return json_response(IssuedCertificate(chain, authorities, **context.envelope_after_write), status=201)


async def create_join_token(context: Context, request: web.Request) -> web.StreamResponse:
    """Create a join token. Its secret is returned only in this response."""
    body = await parse_body(request, JoinTokenBody)
    creation = context.services.access.create_join_token(
        body.ttl_seconds or limits.JOIN_TOKEN_LIFETIME, body.single_use
    )
    return json_response(replace(await await_write(context, creation), **context.envelope_after_write), status=201)


async def revoke_token(context: Context, request: web.Request) -> web.StreamResponse:
    """Revoke a token by its id or name."""
    revoked_id = await await_write(
        context, context.services.access.revoke_token(token_reference(request.match_info["id"]))
    )
    return json_response(RevokedToken(revoked_id, **context.envelope_after_write))


async def authority(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the trusted CAs, and the nodes that have not yet switched to the newest."""
    read = await read_state(context, request)
    if external := context.services.access.external_authorities:
        views = [AuthorityView(fingerprint, pem, is_signer=False) for fingerprint, pem in external.items()]
        return json_response(Authorities(tuple(views), {}, **read.envelope))
    access = read.state.access
    newest_fingerprint = list(access.authorities)[-1] if access.authorities else ""
    outdated_nodes = {}
    for name in sorted(read.state.nodes):
        identity = access.identities.get(name)
        if identity is None or newest_fingerprint not in identity.trusted_fingerprints:
            outdated_nodes[name] = "does not trust the newest CA"
        elif identity.issuer != newest_fingerprint:
            outdated_nodes[name] = "has an old certificate"
    views = [
        AuthorityView(fingerprint, ca.certificate, fingerprint == access.signer)
        for fingerprint, ca in access.authorities.items()
    ]
    return json_response(Authorities(tuple(views), outdated_nodes, **read.envelope))


async def rotate_authority(context: Context, request: web.Request) -> web.StreamResponse:
    """Start to replace the cluster's CA, without closing any connections."""
    await parse_body(request, EmptyBody)
    new_fingerprint = await await_write(context, context.services.access.rotate_ca())
    return json_response(RotatedAuthority(new_fingerprint, **context.envelope_after_write))
