"""Handlers for the commands about tokens, certificate authorities (CAs) and node certificates.

The *signer* is the CA that signs new certificates. Rotating the CA takes three commands. `TrustAuthority` adds the new
CA. `SignWith` makes the new CA the signer once every node trusts it. `DropAuthority` removes the old CA once every node
has a new certificate. A rotation to a cross-signed CA does not wait for failed nodes.
"""

from collections.abc import Container
from typing import Any, Final

from msgspec.structs import replace

from raftchaos.cluster.state import results, run_reasons
from raftchaos.cluster.state.access import ApiToken, JoinToken, NodeIdentity, TrustedAuthority
from raftchaos.cluster.state.ca_rotation import nodes_with_old_certificate, nodes_without_trust
from raftchaos.cluster.state.ownership import work_by_token
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply.tasks import wind_down
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common import limits
from raftchaos.common.events import EventType
from raftchaos.common.hints import InspectWith
from raftchaos.common.identity.roles import ASSIGNABLE_ROLES
from raftchaos.common.schema.names import is_name
from raftchaos.common.text import clip, join_names
from raftchaos.experiments.reasons.execution import SubmitterTokenRevoked
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.statuses import TaskStatus

_TOKEN_ID_LENGTH: Final = 16
_DIGEST_BYTES: Final = 32  # A SHA-256 hash and an Ed25519 public key have this size.
_FINGERPRINT_LENGTH: Final = 64
_HEXADECIMAL: Final = frozenset("0123456789abcdef")

_ROTATION_HINT: Final = "`raftchaos ca show` lists the nodes that are behind; start them, or remove them"


def create_token(transaction: Transaction, command: commands.CreateToken) -> CommandResult:
    """Register a new API token. `command.digest` is the token's hash, and `command.seconds` is its lifetime."""
    problem = _token_problem(command.id, command.digest, command.seconds)
    if problem is None and not is_name(command.name):
        problem = "invalid token name, expected a DNS label"
    if problem is None and command.role not in ASSIGNABLE_ROLES:
        problem = f"unknown role {results.quoted(command.role)}, expected one of {', '.join(ASSIGNABLE_ROLES)}"
    if problem:
        return results.refuse(results.USAGE, problem)
    now_ms = transaction.context.wall_ms
    tokens = dict(transaction.access.tokens)
    valid_tokens = {token_id: token for token_id, token in tokens.items() if token.expires_ms > now_ms}
    if command.id in tokens or any(token.name == command.name for token in valid_tokens.values()):
        return results.refuse(
            results.CONFLICT, f"there is already a token named {command.name}", hint=_name_taken_hint(command.name)
        )
    if command.replaces is not None and command.replaces not in tokens:
        return results.refuse(results.NOT_FOUND, f"there is no token {results.quoted(command.replaces)} to replace")
    if len(valid_tokens) >= limits.MAX_API_TOKENS:
        return results.refuse(results.REFUSED, f"there are already {len(valid_tokens)} tokens, which is the maximum")
    owner_ids = {} if transaction.context.is_before_0_6 else work_by_token(transaction.base)
    _evict_expired_tokens(tokens, limits.MAX_API_TOKENS, owner_ids)
    expires_ms = now_ms + int(command.seconds * 1000)
    tokens[command.id] = ApiToken(
        id=command.id,
        name=command.name,
        role=command.role,
        digest=command.digest,
        created_ms=now_ms,
        expires_ms=expires_ms,
        created_by=_caller_name(transaction),
        replaces=command.replaces,
    )
    transaction.access = replace(transaction.access, tokens=tokens)
    event_data = {"id": command.id, "name": command.name, "role": command.role, "expiresMs": expires_ms}
    transaction.emit(EventType.TOKEN_CREATED, event_data)
    return results.ok(expires=expires_ms)


def create_join_token(transaction: Transaction, command: commands.CreateJoinToken) -> CommandResult:
    """Register a new join token. `command.key` is the token's public key, and `command.seconds` is its lifetime."""
    problem = _token_problem(command.id, command.key, command.seconds)
    if problem:
        return results.refuse(results.USAGE, problem)
    now_ms = transaction.context.wall_ms
    tokens = {token_id: token for token_id, token in transaction.access.join_tokens.items() if token_id != command.id}
    valid_ids = [token_id for token_id, token in tokens.items() if token.expires_ms > now_ms]
    if len(valid_ids) >= limits.MAX_JOIN_TOKENS:
        return results.refuse(results.REFUSED, f"there are already {len(valid_ids)} join tokens, which is the maximum")
    _evict_expired_tokens(tokens, limits.MAX_JOIN_TOKENS)
    expires_ms = now_ms + int(command.seconds * 1000)
    tokens[command.id] = JoinToken(
        id=command.id,
        key=command.key,
        created_ms=now_ms,
        expires_ms=expires_ms,
        is_single_use=command.is_single_use,
        used_by="",
        used_by_directory="",
        created_by=_caller_name(transaction),
    )
    transaction.access = replace(transaction.access, join_tokens=tokens)
    transaction.emit(EventType.TOKEN_CREATED, {"id": command.id, "name": "", "role": "join", "expiresMs": expires_ms})
    return results.ok(expires=expires_ms)


def revoke_token(transaction: Transaction, command: commands.RevokeToken) -> CommandResult:
    """Revoke the token with a given ID or all API tokens with a given name, and cancel the tasks submitted with them.

    In contrast, tasks are not cancelled when their token expires, because a clock that is temporarily ahead can make a
    token look expired. `suspensions` stops the rest of what a revoked token owns.
    """
    access = transaction.access
    id_or_name = command.id
    matching_tokens = [token for token in access.tokens.values() if id_or_name in (token.id, token.name)]
    if matching_tokens:
        matching_tokens.sort(key=lambda token: (token.expires_ms, token.id))
        revoked_ids = {token.id for token in matching_tokens}
        transaction.access = replace(
            access, tokens={token_id: token for token_id, token in access.tokens.items() if token_id not in revoked_ids}
        )
        for token in matching_tokens:
            transaction.emit(EventType.TOKEN_REVOKED, {"id": token.id, "name": token.name})
        for task in [transaction.tasks[task_id] for task_id in sorted(transaction.tasks)]:
            if task.token_id in revoked_ids and task.status is not TaskStatus.REVERTING:
                explanation = Explanation.of(None, SubmitterTokenRevoked(task.submitted_by))
                wind_down(
                    transaction,
                    task,
                    commands.CancelTask.kind,
                    TaskStatus.CANCELLED,
                    explanation,
                    run_reasons.CANCELLED,
                )
        return results.ok(id=matching_tokens[-1].id)
    if id_or_name in access.join_tokens:
        transaction.access = replace(
            access,
            join_tokens={token_id: token for token_id, token in access.join_tokens.items() if token_id != id_or_name},
        )
        transaction.emit(EventType.TOKEN_REVOKED, {"id": id_or_name, "name": ""})
        return results.ok(id=id_or_name)
    return results.refuse(
        results.NOT_FOUND,
        f"there is no token {results.quoted(id_or_name)}",
        hint=InspectWith("raftchaos token list", "all"),
    )


def spend_join_token(transaction: Transaction, command: commands.SpendJoinToken) -> CommandResult:
    """Validate the join token that a peer has presented, and record its use.

    `command.name` is the peer's name, and `command.directory` is the ID of its data directory. The token's expiry time
    is compared with the timestamp of the command's log entry.
    """
    token = transaction.access.join_tokens.get(command.id)
    hint = "create a new join token with `raftchaos token create --join`"
    if token is None:
        return results.refuse(results.UNAUTHENTICATED, "the join token is unknown or was revoked", hint=hint)
    if transaction.context.wall_ms >= token.expires_ms:
        return results.refuse(results.UNAUTHENTICATED, "the join token has expired", hint=hint)
    previous_peer = (token.used_by, token.used_by_directory)
    is_unused = previous_peer == ("", "")
    is_same_peer = previous_peer == (command.name, command.directory)
    if token.is_single_use and not is_unused and not is_same_peer:
        return results.refuse(
            results.UNAUTHENTICATED,
            f"the join token was valid for one peer, and {token.used_by} has used it",
            hint=hint,
        )
    if not is_name(command.name) or not 0 < len(command.directory) <= 2 * limits.MAX_NAME_LENGTH:
        return results.refuse(results.USAGE, "invalid node name or data directory id")
    used_token = replace(token, used_by=command.name, used_by_directory=command.directory)
    transaction.access = replace(
        transaction.access, join_tokens={**transaction.access.join_tokens, command.id: used_token}
    )
    return results.ok()


def trust_authority(transaction: Transaction, command: commands.TrustAuthority) -> CommandResult:
    """Trust an additional CA. If `command.replaces_all` is set, as in a new cluster, the CA replaces all others.

    The result's field `existing` is True if the CA was already trusted and nothing has changed.
    """
    if len(command.fingerprint) != _FINGERPRINT_LENGTH or not _HEXADECIMAL.issuperset(command.fingerprint):
        return results.refuse(results.USAGE, "invalid CA fingerprint")
    if not 0 < len(command.certificate) <= limits.MAX_PEM_LENGTH or not command.certificate.isascii():
        return results.refuse(results.USAGE, "invalid CA certificate")
    access = transaction.access
    authority = TrustedAuthority(command.fingerprint, command.certificate, command.cross_signer is not None)
    event_data = {"fingerprint": command.fingerprint, "change": "trusted"}
    if command.replaces_all or not access.authorities:
        transaction.access = replace(
            access, authorities={authority.fingerprint: authority}, signer=authority.fingerprint
        )
        # Replacing a CA invalidates the join tokens and node identities. If there was no CA before, they are kept.
        if access.authorities:
            transaction.access = replace(transaction.access, join_tokens={}, identities={})
        transaction.emit(EventType.AUTHORITY_CHANGED, event_data)
        return results.ok(existing=False)
    if command.fingerprint in access.authorities:
        return results.ok(existing=True)
    fingerprints = list(access.authorities)
    newest = access.authorities[fingerprints[-1]]
    is_successor_pending = newest.is_cross_signed and newest.fingerprint != access.signer
    may_cross_sign = command.cross_signer == access.signer and (newest.exposed_by is not None or is_successor_pending)
    if authority.is_cross_signed and not may_cross_sign:
        return results.refuse(results.CONFLICT, "the exposed CA is already being replaced")
    # If an unfinished rotation added a CA that is not the signer yet, that CA is dropped, because its private key may
    # have been lost.
    kept = {key: access.authorities[key] for key in fingerprints[: fingerprints.index(access.signer) + 1]}
    is_users_rotation_unfinished = len(kept) > 1 and not kept[access.signer].is_cross_signed
    if is_users_rotation_unfinished or len(kept) >= limits.MAX_TRUSTED_AUTHORITIES:
        return results.refuse(results.CONFLICT, "the previous CA rotation has not finished", hint=_ROTATION_HINT)
    transaction.access = replace(access, authorities={**kept, authority.fingerprint: authority})
    transaction.emit(EventType.AUTHORITY_CHANGED, event_data)
    return results.ok(existing=False)


def sign_with(transaction: Transaction, command: commands.SignWith) -> CommandResult:
    """Make a trusted CA the signer. The command is refused until every node trusts that CA."""
    access = transaction.access
    if command.fingerprint == access.signer:
        return results.ok(existing=True)
    if command.fingerprint not in access.authorities:
        return results.refuse(results.NOT_FOUND, "this CA is not trusted")
    lagging_nodes = nodes_without_trust(access, transaction.nodes.values(), command.fingerprint)
    if lagging_nodes:
        return results.refuse(
            results.REFUSED, f"this CA is not trusted by {join_names(lagging_nodes)} yet", hint=_ROTATION_HINT
        )
    # Each join token contains the fingerprint of an earlier signer, which only a cross-certificate leads to.
    join_tokens = access.join_tokens if access.authorities[command.fingerprint].is_cross_signed else {}
    transaction.access = replace(access, signer=command.fingerprint, join_tokens=join_tokens)
    transaction.emit(EventType.AUTHORITY_CHANGED, {"fingerprint": command.fingerprint, "change": "signs"})
    return results.ok()


def drop_authority(transaction: Transaction, command: commands.DropAuthority) -> CommandResult:
    """Stop trusting a CA.

    The command is refused if the CA is the signer, or if a node has no certificate from the signer yet.
    """
    access = transaction.access
    if command.fingerprint not in access.authorities:
        return results.ok(existing=False)
    if command.fingerprint == access.signer:
        return results.refuse(
            results.REFUSED, "this CA still signs certificates", hint="`raftchaos ca rotate` creates a new CA"
        )
    lagging_nodes = nodes_with_old_certificate(access, transaction.nodes.values())
    if lagging_nodes:
        return results.refuse(
            results.REFUSED,
            f"these nodes have no new certificate yet: {join_names(lagging_nodes)}",
            hint=_ROTATION_HINT,
        )
    remaining = {key: authority for key, authority in access.authorities.items() if key != command.fingerprint}
    transaction.access = replace(access, authorities=remaining)
    transaction.emit(EventType.AUTHORITY_CHANGED, {"fingerprint": command.fingerprint, "change": "dropped"})
    return results.ok()


def report_identity(transaction: Transaction, command: commands.ReportIdentity) -> CommandResult:
    """Record which CAs a node trusts, which one issued its certificate, and whether it may have their keys."""
    node = transaction.nodes.get(command.name)
    if node is None or node.incarnation != command.incarnation:
        return results.refuse(
            results.NOT_FOUND, f"this incarnation of {results.quoted(command.name)} is not registered"
        )
    if command.key_hash is not None and len(command.key_hash) != _FINGERPRINT_LENGTH:
        return results.refuse(results.USAGE, "invalid key hash")
    trusted_fingerprints = set(transaction.access.authorities)
    node_fingerprints = tuple(sorted(trusted_fingerprints.intersection(command.trusted_fingerprints)))
    issuer = command.issuer if command.issuer in trusted_fingerprints else ""
    key_hash = command.key_hash or admitted_key(transaction, command.name)
    identity = NodeIdentity(command.name, node_fingerprints, issuer, key_hash, command.may_have_ca_key)
    transaction.access = replace(
        transaction.access, identities={**transaction.access.identities, command.name: identity}
    )
    return results.ok()


def admitted_key(transaction: Transaction, name: str) -> str:
    """Return the hash of the key with which a node joined the cluster, or an empty string if none is recorded."""
    identity = transaction.access.identities.get(name)
    return identity.key_hash if identity is not None else ""


def pin_key(transaction: Transaction, name: str, key: str) -> None:
    """Bind a node name to the key hash `key`, so that no peer with another key can obtain a certificate for that name.

    Nothing is recorded if `key` is empty.
    """
    if key:
        identities = {**transaction.access.identities, name: NodeIdentity(name, (), "", key)}
        transaction.access = replace(transaction.access, identities=identities)


def forget_identity(transaction: Transaction, name: str) -> None:
    """Drop the key and the certificate status of a node that leaves the registry."""
    identities = {key: identity for key, identity in transaction.access.identities.items() if key != name}
    transaction.access = replace(transaction.access, identities=identities)


def expose_authorities(transaction: Transaction, name: str) -> None:
    """Record that the removed node with this name may have the keys of the trusted CAs."""
    authorities = {
        fingerprint: replace(authority, exposed_by=authority.exposed_by or name)
        for fingerprint, authority in transaction.access.authorities.items()
    }
    transaction.access = replace(transaction.access, authorities=authorities)


def revoke_directory(transaction: Transaction, directory: str) -> None:
    """Revoke the certificates of a removed node.

    `directory` is the ID of the node's data directory. It is added to the table of revoked IDs, together with the
    current log index. If the table is full, the oldest revocation is dropped.
    """
    revoked = dict(transaction.access.revoked_directories)
    while len(revoked) >= limits.MAX_REVOKED_DIRECTORIES:
        del revoked[min(revoked, key=lambda key: (revoked[key], key))]
    revoked[directory] = transaction.context.index
    transaction.access = replace(transaction.access, revoked_directories=revoked)


def _name_taken_hint(name: str) -> str:
    return f"choose another name, or run `raftchaos token revoke {name}` first"


def _evict_expired_tokens[Token: (ApiToken, JoinToken)](
    tokens: dict[str, Token], max_valid: int, kept_ids: Container[str] = ()
) -> None:
    """Evict the tokens with the earliest expiry times, once there are twice `max_valid` apart from those to keep.

    At most `max_valid` tokens are valid at any time, so in a table of that size the evicted tokens have already
    expired. The function does not compare expiry times with the clock, because a clock that is temporarily ahead would
    make valid tokens look expired.
    """
    evictable_ids = sorted(
        (key for key in tokens if key not in kept_ids), key=lambda key: (tokens[key].expires_ms, key)
    )
    while len(evictable_ids) >= 2 * max_valid:
        del tokens[evictable_ids.pop(0)]


def _token_problem(token_id: str, digest: bytes, seconds: float) -> str | None:
    """Return why a new token is invalid, or None. `seconds` is its lifetime."""
    checks: list[tuple[Any, str]] = [
        (len(token_id) == _TOKEN_ID_LENGTH and _HEXADECIMAL.issuperset(token_id), "invalid token id"),
        (len(digest) == _DIGEST_BYTES, "invalid token hash or key, expected 32 bytes"),
        (
            0 < seconds <= limits.MAX_TOKEN_LIFETIME,
            f"the lifetime ({seconds:g} s) must be positive and at most {limits.MAX_TOKEN_LIFETIME:g} s",
        ),
    ]
    return next((problem for passed, problem in checks if not passed), None)


def _caller_name(transaction: Transaction) -> str:
    caller = transaction.context.caller
    return clip(caller.name, limits.MAX_NAME_LENGTH) if caller is not None else ""


def is_token_valid(transaction: Transaction, token_id: str) -> bool:
    """Return whether the API token with this ID exists and has not expired."""
    token = transaction.access.tokens.get(token_id)
    return token is not None and token.expires_ms > transaction.context.wall_ms


def may_own_work(transaction: Transaction, token_id: str) -> bool:
    """Return whether the schedules that were saved with a token may run. Only before 0.6.0 did its expiry end them."""
    if transaction.context.is_before_0_6:
        return is_token_valid(transaction, token_id)
    return token_id in transaction.access.tokens


def check_caller(transaction: Transaction) -> CommandResult | None:
    """Return a refusal if the token of the command's caller was revoked or has expired, and None otherwise.

    The peer that accepted the request has already checked the token, but that peer's copy of the state may have been
    out of date.
    """
    caller = transaction.context.caller
    if caller is None or not caller.token or is_token_valid(transaction, caller.token):
        return None
    return results.refuse(results.UNAUTHENTICATED, f"the token {caller.name} was revoked or has expired")
