"""Recognizes HTTP requests that appear to destroy data, end a session, or stop something that runs.

Wherever raftchaos chooses requests for the user, it leaves these out. The method is not enough to go by, because many
APIs delete with POST, and some with GET. The test errs on the side of caution: the user can still name a request that
was left out, but cannot undo one that was sent.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Final
from urllib.parse import unquote

_WORD: Final = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")
"""A word in prose, snake_case, kebab-case, camelCase or UPPER_CASE."""
_DISTINCTIVE_VERB: Final = re.compile(
    r"(?:delet|remov|purg|truncat|revok|revocat|terminat|deactivat|invalidat|expung)(?:e(?!d\b)|ing|ion|al)"
    r"|(?:destroy|uninstall|unregister|deregister|unsubscribe|unpublish|decommission|logout|signout)(?!e?d\b)"
    r"|\b(?:cancel(?!l?ed)|reset|flush|wipe|erase|prune)(?!e?d\b)"
)
"""Verbs that count even if words are run together, as in `bulkdelete`. A participle, as in `/deleted`, is a state."""
_SHORT_VERB: Final = re.compile(
    r"\b(?:bulk|batch|mass|force|hard|factory)?"
    r"(?:del|rm|drop|wipe|erase|clear|clean|flush|reset|prune|empty|trash|discard|evict|expire|unlink|nuke"
    r"|obliterate|refund(?!s)|void"
    r"|overwrite|restore|revert|rollback|rotate|regenerate"
    r"|(?:bulk|batch|mass) ?(?:set|update|edit|replace)"  # Without a filter, these overwrite every record.
    r"|cancel|abort|kill|stop|halt|drain|disable|suspend|ban|restart|reboot"
    r"|(?:shut|tear) ?down|(?:log|sign|power) ?(?:out|off))"
    r"(?:e?s|up|all|many|db|database|data|index|history|(?:cache|table|user|log|job|queue|session|cart)s?)?\b"
)
"""Verbs that are also part of harmless words, such as `dropdown`, `preset` or `skill`."""
_IRREVERSIBLE_RECORDS: Final = re.compile(r"\brefunds\b")
"""Collections that are harmless to read, but in which a new entry cannot be taken back."""
_READ_METHODS: Final = ("GET", "HEAD", "OPTIONS")
_FIELD_FORMATS: Final = (
    re.compile(r'"([^"]*)"\s*:\s*(?:\[\s*)?(?:"([^"]*)")?'),
    re.compile(r"(?:^|&)([\w.\[\]-]+)=([^&]*)"),
    re.compile(r'; name="([^"]*)"\s+(.*)'),
    re.compile(r"<([\w:.-]++)[^<>]*>([^<]*)"),
)
"""The name and the text of a field in JSON, a form, a multipart form, and XML."""
_ACTION_FIELD: Final = re.compile(r"\b(?:method|action|op|operation|command|cmd|intent)(?:s| ?name| ?type)?$")
"""The name of a field that selects the action."""
_ESCAPED_WHITESPACE: Final = re.compile(r"\\[nrt]")
_MUTATION: Final = re.compile(r"\bmutation\b([^{]{0,1000}\{[^({]*)")
"""A GraphQL mutation up to its first field."""
_FURTHER_MUTATION_FIELD: Final = re.compile(r"\b(\w+)\s*[({]")
_ACTION_HEADERS: Final = ("x-http-method-override", "x-http-method", "x-method-override", "x-amz-target", "soapaction")


def names_destructive_action(*texts: str) -> bool:
    """Return whether any of these identifiers, paths or phrases contains a destructive verb, in any spelling style."""
    words = _words(*texts)
    return bool(_DISTINCTIVE_VERB.search(words) or _SHORT_VERB.search(words))


def appears_destructive(method: str, path: str, headers: Mapping[str, object], body: str | None) -> bool:
    """Return whether a request names a destructive action. `path` includes the query."""
    if method.upper() not in _READ_METHODS and _IRREVERSIBLE_RECORDS.search(_words(unquote(path))):
        return True
    actions = [str(value) for name, value in headers.items() if name.lower() in _ACTION_HEADERS]
    return names_destructive_action(method, unquote(path), *actions, *_actions_in_body(body or ""))


def _actions_in_body(body: str) -> Iterator[str]:
    """Yield the parts of a body that say what to do, as opposed to its data."""
    text = _ESCAPED_WHITESPACE.sub(" ", unquote(body))
    for field_format in _FIELD_FORMATS:
        for name, value in field_format.findall(text):
            words = _words(name)
            if _ACTION_FIELD.search(words):
                yield value
            if _DISTINCTIVE_VERB.fullmatch(words.rpartition(" ")[2]):  # Such as `delete=1` or `user[_destroy]=1`.
                yield name
    if mutation := _MUTATION.search(text):
        yield mutation[1]
        yield from _FURTHER_MUTATION_FIELD.findall(text, mutation.end())


def _words(*texts: str) -> str:
    return " ".join(word.lower() for text in texts for word in _WORD.findall(text))
