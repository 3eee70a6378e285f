"""Guesses from the names in a document what an operation does.

A guess can keep a request from being sent, but never lets one reach an existing record: only evidence shows which
records are a run's *own* (`raftchaos.scan.workloads.openapi.ownership`). A write that names no such record is sent only
if it appears to create one. The words are English, and a doubtful operation is left out: the user can still name it,
but cannot undo it.
"""

import re
from typing import Final

from raftchaos.probes.catalog.http_requests import SequenceRequest
from raftchaos.probes.spec.destructive_requests import appears_destructive, names_destructive_action
from raftchaos.scan.inputs.openapi.document import Operation, as_mapping
from raftchaos.scan.inputs.openapi.nouns import Words, is_plural, words_of

_SIGN_UP: Final = re.compile(r"\b(sign ?up|register|registration)\b")
_CREATING_VERBS: Final = frozenset(["create", "creates", "add", "adds", "new", "signup", "register", "upload"])
_SUBMITTING_VERBS: Final = frozenset(["place", "submit", "book", "reserve"])
_CHANGING_VERBS: Final = frozenset(
    ["update", "updates", "set", "sets", "change", "changes", "edit", "modify", "mark", "marks", "replace", "import"]
)
_OPERATING_VERBS: Final = frozenset(
    [
        "send",
        "resend",
        "run",
        "sync",
        "start",
        "trigger",
        "enable",
        "disable",
        "toggle",
        "rebuild",
        "reindex",
        "migrate",
    ]
)
_VERBS_OF_UNSAFE_READS: Final = _OPERATING_VERBS.union(
    ["update", "approve", "reject", "accept", "confirm", "activate", "publish", "archive", "lock", "unlock", "refresh"]
)
_VERBS_AFTER_DELETION: Final = frozenset(["restore", "undelete", "recover", "revive", "purge"])
_SINGLETONS: Final = frozenset(
    ["settings", "preferences", "options", "config", "configuration", "defaults", "permissions"]
)
"""Nouns that stand for one record, which a POST changes."""
_ACCOUNT_WORDS: Final = ("me", "self", "whoami", "current", "userinfo", "profile", "account", "user", "auth")
"""The last words of a path that returns the account of the caller, the most certain first."""
_CREDENTIALS: Final = re.compile(
    r"\b(pass ?words?|passwd|tokens?|(log|sign) ?(in|out)\w*|refresh|auth\w*(?<!author)(?<!authors)|api ?keys?"
    r"|credentials?|pats?|(me|users?|account|auth) (sessions?|keys|e ?mails?|roles)|^(api )?(v \d+ )?session|jwt"
    r"|suspensions|deactivations|bans|role assignments)$"
    r"|\b(pass ?word|t?otp|mfa|2 fa|two factor|oauth\w*)\b"
)
"""The words of a path about how and whether someone can log in. A new token may invalidate that of the scan."""


def _last_segment(operation: Operation) -> Words:
    return words_of(operation.route.rpartition("/")[2])


def _leading_verbs(operation: Operation) -> set[str]:
    """Return the first word of each label."""
    return {word for label in operation.labels for word in words_of(label)[:1]}


def collection_of(operation: Operation) -> str:
    """Return the route of the collection to which an operation would add, such as `/users` for `/users/signup`."""
    words = _last_segment(operation)
    parent = operation.route.rpartition("/")[0]
    verbs = _CREATING_VERBS if parent.endswith("{}") else _CREATING_VERBS | _SUBMITTING_VERBS
    return parent if words and (set(words) <= verbs or _SIGN_UP.fullmatch(" ".join(words))) else operation.route


def signs_up(operation: Operation) -> bool:
    """Return whether an operation appears to create an account."""
    return operation.method == "POST" and _SIGN_UP.search(" ".join(_last_segment(operation))) is not None


def appears_to_create(operation: Operation, *, has_item_path: bool, has_list: bool) -> bool:
    """Return whether an operation appears to add a record to a collection.

    Args:
        has_item_path: Whether the document has a path for a single record of that collection.
        has_list: Whether it has a GET for the same path.
    """
    words = _last_segment(operation)
    if not words or is_destructive(operation):
        return False
    if words[-1] in _SINGLETONS:
        return (
            operation.method == "POST" and has_item_path and not _CREATING_VERBS.isdisjoint(_leading_verbs(operation))
        )
    # The first word of `/test-cases` is no verb, since `/test-cases/{id}` names one of them.
    is_noun = has_item_path and len(words) > 1 and (is_plural(words[-1]) or words[-1] == "list")
    if is_noun and operation.method == "POST":
        return True
    if words[0] in _CHANGING_VERBS | _OPERATING_VERBS:
        return False
    verbs = _leading_verbs(operation) | set(words)
    # An ID such as `ItemsController_create` ends with its verb. But Django REST framework ends each POST's with that
    # word, and NestJS gives each POST status 201, so neither counts alone.
    last_word = words_of(operation.labels[0])[-1:]
    has_status = "201" in map(str, as_mapping(operation.definition.get("responses")))
    says_so = not _CREATING_VERBS.isdisjoint((*verbs, *(last_word if has_status else ()))) or signs_up(operation)
    if not (says_so or _CHANGING_VERBS.isdisjoint((*verbs, *last_word))):
        return False
    if operation.method == "PUT":  # It may also replace the collection, or change the record that its body names.
        return says_so and has_item_path and not appears_to_change(operation)
    if operation.method != "POST":
        return False
    # Several words, as in `/validate-drafts`, may begin with any verb.
    is_collection = is_plural(words[-1]) and (len(words) == 1 or says_so or has_list)
    if has_item_path or is_collection or collection_of(operation) != operation.route:
        return True
    is_action = bool(operation.variables) or words[-1] in _ACCOUNT_WORDS
    return not is_action and (says_so or not _SUBMITTING_VERBS.isdisjoint(verbs))


def appears_to_change(operation: Operation) -> bool:
    """Return whether any name of an operation has a verb such as `update`, or is that of the settings."""
    words = {word for label in operation.labels for word in words_of(label)}.union(_last_segment(operation))
    return not (words.isdisjoint(_CHANGING_VERBS) and words.isdisjoint(_SINGLETONS))


def updates_record(operation: Operation) -> bool:
    """Return whether the path of an operation says that it edits a record, as `POST /todos/{id}/edit` does."""
    return not {"update", "edit"}.isdisjoint(words_of(operation.route.replace("/{}", "").rpartition("/")[2]))


def deletes_record(operation: Operation) -> bool:
    """Return whether an operation appears to delete the record of its last variable, and not only a part of it."""
    if operation.route.endswith("{}"):
        return operation.method == "DELETE"
    return operation.writes and re.search(r"\{}[/:](delete|remove|destroy)$", operation.route) is not None


def follows_deletion(operation: Operation) -> bool:
    """Return whether an operation appears to concern a record that is deleted already, but not for good."""
    return not _VERBS_AFTER_DELETION.isdisjoint(_last_segment(operation))


def is_destructive(operation: Operation, request: SequenceRequest | None = None) -> bool:
    """Return whether the documentation of an operation, or a value chosen for its request, appears destructive.

    A GET that appears to change anything counts as destructive too.
    """
    if names_destructive_action(operation.method, operation.route, *operation.labels):
        return True
    last_words = words_of(operation.route.replace("/{}", "").rpartition("/")[2])
    if (
        not operation.writes
        and last_words
        and (last_words[0] in ("mark", "set") or set(last_words) <= _VERBS_OF_UNSAFE_READS)
    ):
        return True
    request = request or SequenceRequest(path=operation.route, method=operation.method)
    return appears_destructive(request.method, request.path, request.headers or {}, request.body)


def concerns_all_records(operation: Operation) -> bool:
    """Return whether the path of an operation ends with words such as `delete-all`."""
    return "all" in _last_segment(operation)


def concerns_credentials(operation: Operation) -> bool:
    """Return whether an operation appears to concern passwords, tokens or sessions."""
    routes = (operation.route, collection_of(operation))
    return any(_CREDENTIALS.search(" ".join(words_of(route))) for route in routes) and not signs_up(operation)


def concerns_account(operation: Operation) -> bool:
    """Return whether an operation appears to concern the account of its caller."""
    segments = [words_of(segment) for segment in operation.route.partition("{}")[0].split("/")]
    return concerns_credentials(operation) or (
        not operation.variables and any(words[-1] in _ACCOUNT_WORDS for words in segments if words)
    )


def account_rank(operation: Operation) -> int | None:
    """Return how surely a read returns the account of its caller, where 0 is surest, or None if it does not."""
    words = _last_segment(operation)
    is_candidate = operation.method == "GET" and not operation.variables and words and words[-1] in _ACCOUNT_WORDS
    return _ACCOUNT_WORDS.index(words[-1]) if is_candidate else None
