"""Commands about tokens, certificate authorities, and what nodes report about their certificates."""

from __future__ import annotations

from typing import Any, Final, TypeVar

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core import answers, commands, reasons
from raftchaos.core.access import ApiToken, JoinToken, NodeIdentity, TrustedAuthority
from raftchaos.core.answers import Answer
from raftchaos.core.applying.draft import Draft
from raftchaos.core.applying.tasks import wind_down
from raftchaos.hints import InspectWith
from raftchaos.model.events import EventType
from raftchaos.model.names import is_name
from raftchaos.model.reasons.execution import SubmitterTokenRevoked
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.roles import GIVEN
from raftchaos.model.statuses import TaskStatus

_ID: Final = 16
_DIGEST: Final = 32  # bytes of a hash and of a public key
_FINGERPRINT: Final = 64
_HEXADECIMAL: Final = frozenset("0123456789abcdef")
_Token = TypeVar("_Token", ApiToken, JoinToken)


def create_token(draft: Draft, command: commands.CreateToken) -> Answer:
    """Issue an API token to a caller."""
    wrong = _wrong_token(command.id, command.digest, command.seconds)
    if not wrong and not is_name(command.name):
        wrong = "invalid token name, expected a DNS label"
    if not wrong and command.role not in GIVEN:
        wrong = f"found the role {answers.quoted(command.role)}, expected one of {', '.join(GIVEN)}"
    if wrong:
        return answers.refuse(answers.USAGE, wrong)
    now = draft.context.wall_ms
    kept = dict(draft.access.tokens)
    good = {key: token for key, token in kept.items() if token.expires_ms > now}
    if command.id in kept or any(token.name == command.name for token in good.values()):
        return answers.refuse(answers.CONFLICT, f"there is already a token {command.name}", hint=_hint(command.name))
    if len(good) >= limits.API_TOKENS:
        return answers.refuse(answers.REFUSED, f"there are already {len(good)} tokens, the maximum")
    _make_room(kept, limits.API_TOKENS)
    ends = now + int(command.seconds * 1000)
    kept[command.id] = ApiToken(command.id, command.name, command.role, command.digest, now, ends, _who(draft))
    draft.access = replace(draft.access, tokens=kept)
    told = {"id": command.id, "name": command.name, "role": command.role, "expiresMs": ends}
    draft.tell(EventType.TOKEN_CREATED, told)
    return answers.ok(expires=ends)


def create_join_token(draft: Draft, command: commands.CreateJoinToken) -> Answer:
    """Register a token with which peers may join."""
    wrong = _wrong_token(command.id, command.key, command.seconds)
    if wrong:
        return answers.refuse(answers.USAGE, wrong)
    now = draft.context.wall_ms
    kept = {key: token for key, token in draft.access.joins.items() if key != command.id}
    good = [key for key, token in kept.items() if token.expires_ms > now]
    if len(good) >= limits.JOIN_TOKENS:
        return answers.refuse(answers.REFUSED, f"there are already {len(good)} join tokens, the maximum")
    _make_room(kept, limits.JOIN_TOKENS)
    ends = now + int(command.seconds * 1000)
    kept[command.id] = JoinToken(command.id, command.key, now, ends, command.single, "", "", _who(draft))
    draft.access = replace(draft.access, joins=kept)
    draft.tell(EventType.TOKEN_CREATED, {"id": command.id, "name": "", "role": "join", "expiresMs": ends})
    return answers.ok(expires=ends)


def revoke_token(draft: Draft, command: commands.RevokeToken) -> Answer:
    """Revoke a token, named by its id or an API token's name, with all others of that name, and end what they have
    begun. (What an expired one has begun continues: a clock may be ahead for a while.)"""
    access = draft.access
    wanted = command.id
    named = [token for token in access.tokens.values() if wanted in (token.id, token.name)]
    if named:
        named.sort(key=lambda token: (token.expires_ms, token.id))
        gone = {token.id for token in named}
        draft.access = replace(access, tokens={k: t for k, t in access.tokens.items() if k not in gone})
        for token in named:
            draft.tell(EventType.TOKEN_REVOKED, {"id": token.id, "name": token.name})
        for task in [draft.tasks[key] for key in sorted(draft.tasks)]:
            if task.token in gone and task.status is not TaskStatus.REVERTING:
                explanation = Explanation.of(None, SubmitterTokenRevoked(task.submitted_by))
                wind_down(draft, task, commands.CancelTask.kind, TaskStatus.CANCELLED, explanation, reasons.CANCELLED)
        return answers.ok(id=named[-1].id)
    if wanted in access.joins:
        draft.access = replace(access, joins={k: t for k, t in access.joins.items() if k != wanted})
        draft.tell(EventType.TOKEN_REVOKED, {"id": wanted, "name": ""})
        return answers.ok(id=wanted)
    return answers.refuse(
        answers.NOT_FOUND,
        f"there is no token {answers.quoted(wanted)}",
        hint=InspectWith("raftchaos token list", "all"),
    )


def spend_join_token(draft: Draft, command: commands.SpendJoinToken) -> Answer:
    """A peer has proved that it has the token. The time in the log decides whether it was in time."""
    token = draft.access.joins.get(command.id)
    again = "make a new one with `raftchaos token create --join`"
    if token is None:
        return answers.refuse(answers.UNAUTHENTICATED, "the join token is unknown or was revoked", hint=again)
    if draft.context.wall_ms >= token.expires_ms:
        return answers.refuse(answers.UNAUTHENTICATED, "the join token has expired", hint=again)
    if token.single and (token.spent_by, token.spent_directory) not in (("", ""), (command.name, command.directory)):
        return answers.refuse(
            answers.UNAUTHENTICATED,
            f"the join token was valid for one peer, and {token.spent_by} has used it",
            hint=again,
        )
    if not is_name(command.name) or not 0 < len(command.directory) <= 2 * limits.NAME:
        return answers.refuse(answers.USAGE, "found a bad name of a node, or a bad id of a data directory")
    spent = replace(token, spent_by=command.name, spent_directory=command.directory)
    draft.access = replace(draft.access, joins={**draft.access.joins, command.id: spent})
    return answers.ok()


def trust_authority(draft: Draft, command: commands.TrustAuthority) -> Answer:
    """Trust one more CA, or (`only`) this one alone, as a new cluster does."""
    if len(command.fingerprint) != _FINGERPRINT or not _HEXADECIMAL.issuperset(command.fingerprint):
        return answers.refuse(answers.USAGE, "found no fingerprint of a CA")
    if not 0 < len(command.certificate) <= limits.AUTHORITY or not command.certificate.isascii():
        return answers.refuse(answers.USAGE, "found no certificate of a CA")
    access = draft.access
    added = TrustedAuthority(command.fingerprint, command.certificate)
    told = {"fingerprint": command.fingerprint, "change": "trusted"}
    if command.only or not access.authorities:
        draft.access = replace(access, authorities={added.fingerprint: added}, signer=added.fingerprint)
        if access.authorities:  # drop what was made under another CA; a first CA must not drop what just began
            draft.access = replace(draft.access, joins={}, identities={})
        draft.tell(EventType.AUTHORITY_CHANGED, told)
        return answers.ok(existing=False)
    if command.fingerprint in access.authorities:
        return answers.ok(existing=True)
    if access.signer == list(access.authorities)[-1] and len(access.authorities) > 1:
        return answers.refuse(answers.CONFLICT, "the last change of the CA is not finished", hint=_ROTATION)
    # An unfinished rotation, whose CA signs nothing yet, is started again: its key may be lost.
    kept = {access.signer: access.authorities[access.signer]}
    draft.access = replace(access, authorities={**kept, added.fingerprint: added})
    draft.tell(EventType.AUTHORITY_CHANGED, told)
    return answers.ok(existing=False)


def sign_with(draft: Draft, command: commands.SignWith) -> Answer:
    """The newest CA signs from now on. Refused while a node does not trust it."""
    access = draft.access
    if command.fingerprint == access.signer:
        return answers.ok(existing=True)
    if command.fingerprint not in access.authorities:
        return answers.refuse(answers.NOT_FOUND, "this CA is not trusted")
    behind = [name for name in sorted(draft.nodes) if not _trusts(draft, name, command.fingerprint)]
    if behind:
        return answers.refuse(answers.REFUSED, f"not trusted by {answers.listing(behind)} yet", hint=_ROTATION)
    # Join tokens hold the fingerprint of the CA that signed when they were made.
    draft.access = replace(access, signer=command.fingerprint, joins={})
    draft.tell(EventType.AUTHORITY_CHANGED, {"fingerprint": command.fingerprint, "change": "signs"})
    return answers.ok()


def drop_authority(draft: Draft, command: commands.DropAuthority) -> Answer:
    """Stop trusting a CA. Refused for the one that signs, and while a node has a certificate from it."""
    access = draft.access
    if command.fingerprint not in access.authorities:
        return answers.ok(existing=False)
    if command.fingerprint == access.signer:
        return answers.refuse(answers.REFUSED, "this CA signs", hint="`raftchaos ca rotate` makes a new one")
    behind = [name for name in sorted(draft.nodes) if not _issued(draft, name, access.signer)]
    if behind:
        return answers.refuse(answers.REFUSED, f"{answers.listing(behind)} has no new certificate", hint=_ROTATION)
    left = {key: one for key, one in access.authorities.items() if key != command.fingerprint}
    draft.access = replace(access, authorities=left)
    draft.tell(EventType.AUTHORITY_CHANGED, {"fingerprint": command.fingerprint, "change": "dropped"})
    return answers.ok()


def report_identity(draft: Draft, command: commands.ReportIdentity) -> Answer:
    """A node reports which CAs it trusts, and which has signed its certificate."""
    node = draft.nodes.get(command.name)
    if node is None or node.incarnation != command.incarnation:
        return answers.refuse(answers.NOT_FOUND, f"this start of {answers.quoted(command.name)} is not registered")
    known = set(draft.access.authorities)
    trusts = tuple(sorted(known.intersection(command.trusts)))
    issuer = command.issuer if command.issuer in known else ""
    identity = NodeIdentity(command.name, trusts, issuer, key_of(draft, command.name))
    draft.access = replace(draft.access, identities={**draft.access.identities, command.name: identity})
    return answers.ok()


def key_of(draft: Draft, name: str) -> str:
    """The key that a node was admitted with; empty if none is known."""
    known = draft.access.identities.get(name)
    return known.key if known is not None else ""


def remember_key(draft: Draft, name: str, key: str) -> None:
    """From now on certificates for this name are only for this key: nobody gets one for another key by a join token."""
    if key:
        identities = {**draft.access.identities, name: NodeIdentity(name, (), "", key)}
        draft.access = replace(draft.access, identities=identities)


def forget_node(draft: Draft, name: str, directory: str) -> None:
    """The certificates of a removed node are refused from this entry on."""
    revoked = dict(draft.access.revoked)
    while len(revoked) >= limits.REVOKED:
        del revoked[min(revoked, key=lambda key: (revoked[key], key))]
    revoked[directory] = draft.context.index
    identities = {key: one for key, one in draft.access.identities.items() if key != name}
    draft.access = replace(draft.access, revoked=revoked, identities=identities)


_ROTATION: Final = "`raftchaos ca show` lists the nodes that are behind; start them, or remove them"


def _hint(name: str) -> str:
    return f"choose another name, or `raftchaos token revoke {name}` first"


def _trusts(draft: Draft, name: str, fingerprint: str) -> bool:
    known = draft.access.identities.get(name)
    return known is not None and fingerprint in known.trusts


def _issued(draft: Draft, name: str, fingerprint: str) -> bool:
    known = draft.access.identities.get(name)
    return known is not None and known.issuer == fingerprint


def _make_room(kept: dict[str, _Token], good: int) -> None:
    """Forget the token that ended first, once there are twice as many as may be `good` at a time.

    This needs no clock: valid tokens end later than expired ones, which are at least half of all. So a clock that is
    ahead for a while makes tokens invalid only for that while.
    """
    while len(kept) >= 2 * good:
        del kept[min(kept, key=lambda key: (kept[key].expires_ms, key))]


def _wrong_token(key: str, digest: bytes, seconds: float) -> str:
    checks: list[tuple[Any, str]] = [
        (len(key) == _ID and _HEXADECIMAL.issuperset(key), "found a bad id of a token"),
        (len(digest) == _DIGEST, "found a hash or key of a token that does not have 32 bytes"),
        (
            0 < seconds <= limits.TOKEN_LONGEST,
            f"found a lifetime of {seconds:g} s, at most {limits.TOKEN_LONGEST:g} s are allowed",
        ),
    ]
    return next((text for good, text in checks if not good), "")


def _who(draft: Draft) -> str:
    caller = draft.context.caller
    return answers.clip(caller.name, limits.NAME) if caller is not None else ""


def is_good(draft: Draft, token: str) -> bool:
    """Whether the API token with this id may be used now. Another one with its name is another one."""
    known = draft.access.tokens.get(token)
    return known is not None and known.expires_ms > draft.context.wall_ms


def refuse_caller(draft: Draft) -> Answer | None:
    """A revoked or expired token cannot write, whichever peer takes the request and however far it lags."""
    caller = draft.context.caller
    if caller is None or not caller.token or is_good(draft, caller.token):
        return None
    return answers.refuse(answers.UNAUTHENTICATED, f"the token {caller.name} was revoked or has expired")
