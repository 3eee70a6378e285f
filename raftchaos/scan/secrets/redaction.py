"""Removes secrets from the service's logs and source lines, since reports end up in CI and in pull requests.

The secrets that the scan knows are removed wherever they occur. Any other is recognized only by its surroundings, so
everything that is written like a value is removed too: quoted text, queries, and words that mix letters and digits.
"""

import base64
import itertools
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final
from urllib.parse import unquote

from raftchaos.scan.secrets.escapes import find_all

_MASK: Final = "…"
_MIN_SECRET_LENGTH: Final = 4
_MAX_LINE_LENGTH: Final = 200
_MAX_EXAMINED_LENGTH: Final = 2_000
"""The length of a line that is examined, which bounds the time that the patterns take.

A value that is cut off there is masked up to the end.
"""
_CREDENTIAL_WORD: Final = r"(?:pass|pwd|secret|token|key|auth|cookie|credential|signature|session.?id)"
_URL_PASSWORD: Final = re.compile(r":(?!//)([^\s@]\S*)@")
_INLINE_CREDENTIAL: Final = re.compile(
    rf"""(?i){_CREDENTIAL_WORD}\w{{0,20}}(?:[= ]|": ?(?="))("(?:\\.|[^"\\])+"|'(?:\\.|[^'\\])+'|[^\s;&]+)"""
)
_ASSIGNED_CREDENTIAL: Final = re.compile(rf"""(?i){_CREDENTIAL_WORD}\w{{0,20}}(?:=|["']: ?["']|: )([^\s"',;&]+)""")
"""A credential in a form, a header or JSON. Unlike in a command, a space alone separates only words of a sentence."""
_CREDENTIAL_OPTION: Final = re.compile(rf"(?i)[\w.-]*(?:{_CREDENTIAL_WORD}|hook[\w-]*)\w{{0,20}}")
"""The name of an option that takes a credential, unlike `--password-file`."""
_URL_PATH: Final = re.compile(r"https?://[^/\s]+(/[^\s?#]{7,})")
"""A URL whose path is long enough to hold a token, unlike `/hook`."""
_PATH_TOKEN: Final = re.compile(r"[^/]{16,}")
"""A segment of a path that is long enough to be a token. A shorter one is usually a word, such as `notifications`."""
_SWITCH_VALUES: Final = frozenset({"true", "false", "none", "null"})
"""The values of settings such as AUTH_ENABLED, which are only named like credentials."""
_BASIC_CREDENTIALS: Final = re.compile(r"(?ai)basic ((?:[a-z\d+/]{4})*(?:[a-z\d+/]{2}==|[a-z\d+/]{3}=)?)")
_COMMENT: Final = re.compile(r"\s*(?:/\*.*?(?:\*/|$)|(?<=[\s;,)])(?:#|//).*)")
_QUOTED: Final = re.compile(r"""(?:(?<=\b[bfruBEFNRUX])|(?<!\w))(?P<quote>"{3}|["'`]).*""")
_NETWORK_ERROR: Final = re.compile(
    r"(?i)connection (reset by peer|refused|closed)|lost connection|timed out|broken pipe|server has gone away"
)
"""The phrases that are kept from quoted text."""
_STRING: Final = re.compile(r"""("{3}|'{3}|["'`])(?:\\.|(?!\1).)*(\1|$)""")
_VALUES: Final = (
    (re.compile(r"(?<=://)\S+(?=@)|(?<=:)(?!//)\S+(?=@)|(?<=\S\?)[\w%[\].-]+=\S*"), _MASK),  # A URL's user and query.
    (re.compile(r"(?i)\b(bearer|basic) \S+"), rf"\1 {_MASK}"),
    (re.compile(r"(?<=\)=\().*|(?<=row contains \().*|\$\w*\$.*"), _MASK),  # PostgreSQL's details and dollar quotes.
    (re.compile(r"\b\d{6,}\b"), _MASK),
)
_LOGGED_VALUES: Final = (
    (re.compile(rf"(?i)({_CREDENTIAL_WORD}[\w-]{{0,20}}(?<!error)(?<!exception)\s*[=:]\s*).*"), rf"\1{_MASK}"),
    (re.compile(r"(?i)\b((?:params|parameters|values|args|headers)\b\s*[=:(\[{]).*"), rf"\1{_MASK}"),
    (re.compile(r"(\bSQL: |Command # \d+ \().*"), rf"\1{_MASK}"),  # Laravel and redis-py quote no values there.
    (re.compile(r"(?<=\w\?)\w\S*|(?<=LIKE)'.*"), _MASK),
    # A word before a dot is a module, such as psycopg2.
    (re.compile(r"(?i)(?<![\w+-])(?=[\w+-]*\d)(?=[\w+-]*[a-z])(?:[\w+-]{16,}|[\w+-]{7,}+(?!\.[a-z]))"), _MASK),
)


def secrets_in(settings: Mapping[str, str]) -> list[str]:
    """Return the values that are named like credentials, the passwords within connection strings, and webhooks."""
    secrets = []
    for name, value in settings.items():
        if re.search(_CREDENTIAL_WORD, name, re.IGNORECASE) and name not in ("PWD", "OLDPWD"):
            secrets.append(value)
        secrets += _URL_PASSWORD.findall(value)
        secrets += _INLINE_CREDENTIAL.findall(value)
        if "hook" in name.lower():  # The path of a webhook is its credential, and clients log it without the host.
            for url in _URL_PATH.finditer(value):
                secrets += [url[1], *_PATH_TOKEN.findall(url[1])]
    return [secret for secret in secrets if secret.lower() not in _SWITCH_VALUES]


def assigned_secrets(output: str) -> list[str]:
    """Return the values in a program's output that follow a name such as `token` or `Set-Cookie`."""
    return [secret for secret in _ASSIGNED_CREDENTIAL.findall(output) if secret.lower() not in _SWITCH_VALUES]


def secrets_in_command(arguments: Sequence[str]) -> list[str]:
    """Return the credentials in the arguments of a command, which may contain spaces or be a script."""
    secrets = secrets_in({"command": " ".join(arguments)})
    options = [(name, value) for name, value in itertools.pairwise(arguments) if name.startswith("-")]
    options += [(name, value) for name, _, value in (argument.partition("=") for argument in arguments)]
    for name, value in options:
        if _CREDENTIAL_OPTION.fullmatch(name):
            secrets += secrets_in({name: value})
    return secrets


def _parts_of(secret: str) -> list[str]:
    """Return what a service may log after parsing a secret: its lines, cookies, a token, or Basic credentials."""
    parts: list[str] = re.findall(r"(?:=|^\w+ )([^\s;,=]+)(?==*(?:[;,]|$))", secret)
    parts += [line.strip().strip("\"'`") for line in secret.splitlines()]
    if basic := _BASIC_CREDENTIALS.fullmatch(secret):
        parts += base64.b64decode(basic[1]).decode(errors="replace").split(":", 1)
    return parts


class Redactor:
    """Masks known secrets, also if they are escaped or encoded, and whatever may be an unknown one."""

    def __init__(self, secrets: Iterable[str] = ()) -> None:
        parts = {part for secret in secrets for part in (secret, *_parts_of(secret))}
        self._secrets = {form for part in parts for form in (part, unquote(part)) if len(form) >= _MIN_SECRET_LENGTH}
        self._secrets_other_than_words = [each for each in self._secrets if not (each.isascii() and each.isalpha())]

    def known_secrets(self, text: str) -> str:
        """Return a text without the secrets that the scan knows."""
        return _mask(self._secrets, text)

    def name(self, text: str) -> str:
        """Return a text without the known secrets, except for plain words, which may rightly be part of any name."""
        return _mask(self._secrets_other_than_words, text)

    def source_line(self, text: str, public_names: Collection[str] = ()) -> str:
        """Return a line of code without its comment and the contents of its strings, except for `public_names`."""

        def mask(string: re.Match[str]) -> str:
            content = string[0].removeprefix(string[1]).removesuffix(string[2])
            return string[0] if content in public_names else f"{string[1]}{_MASK}{string[2]}"

        code = _STRING.sub(mask, text.strip()[:_MAX_EXAMINED_LENGTH])
        return self._without(_COMMENT.sub("", code), _VALUES)

    def log_line(self, text: str) -> str:
        """Return a line of output without the values in it."""
        # A secret may be a word such as "password", by which the patterns recognize other secrets.
        unquoted = _QUOTED.sub(_mask_quoted, self.name(text).strip()[:_MAX_EXAMINED_LENGTH])
        return self._without(unquoted, _VALUES + _LOGGED_VALUES)

    def _without(self, text: str, patterns: Iterable[tuple[re.Pattern[str], str]]) -> str:
        for pattern, replacement in patterns:
            text = pattern.sub(replacement, text)
        text = self.known_secrets(text)
        return text if len(text) <= _MAX_LINE_LENGTH else text[:_MAX_LINE_LENGTH] + _MASK


def _mask(secrets: Collection[str], text: str) -> str:
    """Replace each secret in a text by the mask. Secrets that overlap get one mask together."""
    pieces = []
    position = 0
    for start, end in sorted(find_all(secrets, text)):
        if start >= position:
            pieces += [text[position:start], _MASK]
        position = max(position, end)
    return "".join(pieces) + text[position:]


def _mask_quoted(match: re.Match[str]) -> str:
    """Mask everything from the first quotation mark to the last.

    Logs nest quotes without escapes, so the marks cannot be paired reliably.
    """
    text = match[0]
    marks = [mark for mark in "\"'`" if mark in text]
    phrase = _NETWORK_ERROR.search(text)
    masked = match["quote"] + (_MASK + phrase[0] if phrase else "") + _MASK
    if any(text.count(mark) % 2 for mark in marks):
        return masked
    return masked + match["quote"] + text[max(map(text.rindex, marks)) + 1 :]
