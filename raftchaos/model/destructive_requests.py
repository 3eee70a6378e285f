"""Recognizes HTTP requests that appear to destroy data, end a session, or stop something that runs.

Wherever raftchaos chooses requests for the user, it leaves these out. The method is not enough to go by, because many
APIs delete with POST, and some with GET. The test errs on the side of caution: the user can still name a request that
was left out, but cannot undo one that was sent.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import unquote

_WORD: Final = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")
"""A word in prose, snake_case, kebab-case, camelCase or UPPER_CASE."""
_DISTINCTIVE_VERB: Final = re.compile(
    r"(?:delet|remov|purg|truncat|revok|terminat|deactivat|invalidat|expung)(?:e(?!d\b)|ing|ion|al)"
    r"|(?:destroy|uninstall|unregister|deregister|unsubscribe|unpublish|decommission|logout|signout)(?!e?d\b)"
)
"""Verbs that count even if words are run together, as in `bulkdelete`. A participle, as in `/deleted`, is a state."""
_SHORT_VERB: Final = re.compile(
    r"\b(?:bulk|batch|mass|force|hard|factory)?"
    r"(?:del|rm|drop|wipe|erase|clear|clean|flush|reset|prune|empty|trash|discard|evict|expire|unlink|nuke"
    r"|overwrite|restore|revert|rollback|rotate|regenerate"
    r"|(?:bulk|batch|mass) ?(?:set|update|edit|replace)"  # Without a filter, these overwrite every record.
    r"|cancel|abort|kill|stop|halt|drain|disable|suspend|ban|restart|reboot"
    r"|(?:shut|tear) ?down|(?:log|sign|power) ?(?:out|off))"
    r"(?:e?s|up|all|many|db|database|data|cache|table|user)?\b"
)
"""Verbs that are also part of harmless words, such as `dropdown`, `preset` or `skill`."""
_ACTION_IN_BODY: Final = re.compile(
    r"""(?:^|["&])_?(?:method|action|op|operation|operationName|command|cmd|intent)(?:=|"\s*:\s*")([^"&]*)"""
    r"|\bmutation\b([^{]{0,1000}\{[^({]*)",
    re.IGNORECASE,
)
"""The field of a form or of JSON that selects the action, or the beginning of a GraphQL mutation."""
_ACTION_HEADERS: Final = ("x-http-method-override", "x-http-method", "x-method-override", "x-amz-target", "soapaction")


def names_destructive_action(*texts: str) -> bool:
    """Return whether any of these identifiers, paths or phrases contains a destructive verb, in any spelling style."""
    words = " ".join(word.lower() for text in texts for word in _WORD.findall(text))
    return bool(_DISTINCTIVE_VERB.search(words) or _SHORT_VERB.search(words))


def appears_destructive(method: str, path: str, headers: Mapping[str, object], body: str | None) -> bool:
    """Return whether a request names a destructive action. `path` includes the query."""
    actions = [str(value) for name, value in headers.items() if name.lower() in _ACTION_HEADERS]
    actions += [field or mutation for field, mutation in _ACTION_IN_BODY.findall(body or "")]
    return names_destructive_action(method, unquote(path), *actions)
