"""Keeps the values of a request that writes from doing more than storing data in the run's own records.

No request grants a role, forces an action, or names an address outside the domains that are reserved for examples
(RFC 2606). Roles and actions are recognized by English words, so a field with an unusual name can be missed.
"""

import re
from collections.abc import Iterable, Sequence
from typing import Any, Final

from raftchaos.probes.spec.destructive_requests import names_destructive_action
from raftchaos.scan.inputs.openapi.nouns import has_word

_PRIVILEGES: Final = (
    *("admin", "administrator", "superadmin", "sysadmin", "super", "superuser"),
    *("staff", "root", "sudo", "moderator"),
)
_ROLE_FIELDS: Final = ("role", "permission", "privilege", "scope", "grant", "acl", "access")
_HIGH_ROLES: Final = (*_PRIVILEGES, "owner", "manager", "maintainer")
_LOW_ROLES: Final = ("none", "guest", "viewer", "read", "reader", "readonly", "user", "member")
"""The roles that a request chooses from if it must name one, the lowest first."""
_PERSON_FIELDS: Final = (
    "assignee",
    "reviewer",
    "recipient",
    "author",
    "owner",
    "member",
    "user",
    "username",
    "watcher",
)
_FORCING_WORDS: Final = ("force", "overwrite", "override", "replace", "upsert", "cascade", "bypass", "hard", "all")
_CONFLICT_OPTIONS: Final = ("existing", "conflict", "merge")
"""The words of the fields that say what becomes of other records, as `update_existing` does."""
_SIDE_EFFECT_FLAGS: Final = ("skip", "ignore", "notify", "send", "invite", "owner", "verified", "can")
_EXCLUSIVE_FLAGS: Final = ("default", "primary", "main", "current", "preferred")
"""The flags that only one record may have. A service may take such a flag away from an existing record."""
_DEAD_ENDS: Final = (
    *("archived", "locked", "closed", "hidden", "disabled", "inactive", "deleted", "cancelled", "canceled"),
    *("suspended", "blocked", "draft", "dry"),
)
"""The states in which a record may refuse the later steps of its flow."""
_TRUE_SPELLINGS: Final = ("true", "1", "yes", "on")
_FALSE_SPELLINGS: Final = ("false", "0", "no", "off")
_BARE_ADDRESS: Final = re.compile(
    r"""\+\d[\d ()-]{6,}
    | (\d{1,3}(\.\d{1,3}){3} | (?P<host>([\w-]+\.)+(com|org|net|io|dev|cloud|internal|local))) (:\d+)?""",
    re.IGNORECASE | re.VERBOSE,
)
"""A phone number, an IP address, or a host name. A host needs a common ending, to tell it from the name of a file."""
_HOST: Final = re.compile(r"(?P<prefix>://(?:[^/@\s]*@)?|(?<=\w)@(?=[\w-]+\.))(?P<host>[\w.-]*\w|\[[\w:.]+])(:\d+)?")
"""The host and the port of a URL, or the domain of an email address."""
_RESERVED_HOST: Final = re.compile(r"(.+\.)?example\.(com|org|net)", re.IGNORECASE)


def is_sensitive(field_name: str) -> bool:
    """Return whether a field may grant a role or force an action, so that it is sent only if the service needs it."""
    return has_word(field_name, (*_PRIVILEGES, *_ROLE_FIELDS, *_FORCING_WORDS, *_CONFLICT_OPTIONS))


def must_stay_false(flag_name: str) -> bool:
    """Return whether a flag may grant or force something, take something from another record, or end a flow."""
    has_other_effect = has_word(flag_name, (*_SIDE_EFFECT_FLAGS, *_EXCLUSIVE_FLAGS, *_DEAD_ENDS))
    return has_other_effect or is_sensitive(flag_name) or names_destructive_action(flag_name)


def are_flag_values(values: Sequence[object]) -> bool:
    """Return whether some values show that their field is a flag, whatever its type, as 0 and 1 or "yes" do."""
    return bool(values) and all(str(value).lower() in (*_TRUE_SPELLINGS, *_FALSE_SPELLINGS) for value in values)


def means_false(value: object) -> bool:
    """Return whether a value of a flag turns it off."""
    return str(value).lower() in _FALSE_SPELLINGS


def is_forbidden(value: object) -> bool:
    """Return whether a value names a high role or a forced action, as `ADMIN` and `overwrite` do. Prose does not."""
    is_keyword = isinstance(value, str) and re.fullmatch(r"[\w:*-]+", value) is not None
    return is_keyword and ("*" in str(value) or has_word(str(value), (*_HIGH_ROLES, *_FORCING_WORDS)))


def may_name_person_or_role(field_name: str, value: object) -> bool:
    """Return whether a text of an example may name an existing user or a high role, as `Org Admin` does."""
    return isinstance(value, str) and (has_word(field_name, _PERSON_FIELDS) or has_word(value, _HIGH_ROLES))


def is_dead_end(value: object) -> bool:
    """Return whether a value names a state such as `archived`, which an edit does not choose."""
    return has_word(str(value), _DEAD_ENDS) or names_destructive_action(str(value))


def lowest_role_first(field_name: str, values: Iterable[Any]) -> list[Any]:
    """Return the values of a field in their order or, if they are roles, beginning with the lowest one."""

    def rank(value: Any) -> int:
        ranks = (index for index, role in enumerate(_LOW_ROLES) if has_word(str(value), (role,)))
        return next(ranks, len(_LOW_ROLES))

    return sorted(values, key=rank) if has_word(field_name, _ROLE_FIELDS) else list(values)


def is_bare_address(text: str) -> bool:
    """Return whether a text is a phone number, an IP address or a host name that may be real."""
    address = _BARE_ADDRESS.fullmatch(text)
    return address is not None and not _RESERVED_HOST.fullmatch(address["host"] or "")


def has_real_address(value: object) -> bool:
    """Return whether a value is or contains an address that is not reserved for examples."""
    return isinstance(value, str) and (is_bare_address(value) or with_reserved_addresses(value) != value)


def with_reserved_addresses(text: str) -> str:
    """Return a text in which all URLs and email addresses are at a domain that is reserved for examples."""

    def replace_host(address: re.Match[str]) -> str:
        return address[0] if _RESERVED_HOST.fullmatch(address["host"]) else f"{address['prefix']}example.com"

    return _HOST.sub(replace_host, text)
