"""A parser for the commands that browsers produce with "Copy as cURL". The commands are never executed.

`shlex` is not used because it lacks the ANSI-C quoting of bash (`$'...'`), which Chrome and Firefox use for values that
contain quotes, line breaks or non-ASCII characters.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final
from urllib.parse import quote

from raftchaos.cli.onboarding.credentials import basic_authorization
from raftchaos.cli.onboarding.recorded import FORM_MEDIA_TYPE, RecordedRequest, parse_header
from raftchaos.common.errors import UsageError
from raftchaos.probes.catalog.base import is_url

_COPY_HINT: Final = "in the browser's network panel, choose Copy as cURL (bash or POSIX)"
_SHELL_TOKEN: Final = re.compile(
    r"""
      (?P<continuation> \\\r?\n )
    | (?P<separator>    [;\n] | && )
    | (?P<space>        [^\S\n]+ )
    | \$'(?P<ansi_c>    (?:[^'\\]|\\.)*+ )'
    | '(?P<single>      [^']*+ )'
    | "(?P<double>      (?:[^"\\]|\\.)*+ )"
    | \\(?P<escaped>    . )
    | (?P<plain>        [^'"\\] )
    """,
    re.VERBOSE | re.DOTALL,
)
_ANSI_C_ESCAPE: Final = re.compile(r"\\(?:x([0-9a-fA-F]{1,2})|u([0-9a-fA-F]{1,4})|([0-7]{1,3})|(.))", re.DOTALL)
_ESCAPED_CHARACTERS: Final = {"n": "\n", "r": "\r", "t": "\t", "\\": "\\", "'": "'", '"': '"'}

_LONG_NAMES: Final = {
    "-A": "--user-agent",
    "-b": "--cookie",
    "-d": "--data",
    "-e": "--referer",
    "-G": "--get",
    "-H": "--header",
    "-I": "--head",
    "-k": "--insecure",
    "-u": "--user",
    "-X": "--request",
}
_HEADER_OPTIONS: Final = {"--cookie": "Cookie", "--referer": "Referer", "--user-agent": "User-Agent"}
_DATA_OPTIONS: Final = ("--data", "--data-ascii", "--data-binary", "--data-raw", "--data-urlencode", "--json")
_OPTIONS_WITH_VALUE: Final = (*_HEADER_OPTIONS, *_DATA_OPTIONS, "--header", "--request", "--url", "--user")
_FLAGS: Final = ("--get", "--head", "--insecure")
_IGNORED_FLAG: Final = re.compile(
    r"-[fgiLsSv]|--(compressed|fail|globoff|http[0-9.]+|include|location|path-as-is|show-error|silent|verbose)"
)
"""The options that affect only how curl transfers or shows the response."""


def parse_curl(text: str) -> list[RecordedRequest]:
    """Return the request of each curl command in a text.

    Raises:
        UsageError: The text is not a list of curl commands, or uses an option that cannot be translated.
    """
    commands = _split_commands(text)
    if not commands or any(words[0] != "curl" for words in commands):
        raise UsageError("found something other than a curl command", hint=_COPY_HINT)
    return [_parse_arguments(words[1:]) for words in commands]


def _split_commands(text: str) -> list[list[str]]:
    """Split a shell script into commands and their words. Nothing is expanded: `$HOME` stays as it is."""
    commands: list[list[str]] = [[]]
    word_parts: list[str] = []
    position = 0
    script = text + "\n"
    while position < len(script):
        token = _SHELL_TOKEN.match(script, position)
        if token is None:
            raise UsageError("the curl command has a quote that is not closed", hint=_COPY_HINT)
        position = token.end()
        kind = str(token.lastgroup)
        if kind not in ("continuation", "separator", "space"):
            word_parts.append(_unquote(kind, token[kind]))
        elif kind != "continuation" and word_parts:
            commands[-1].append("".join(word_parts))
            word_parts = []
        if kind == "separator":
            commands.append([])
    return [words for words in commands if words]


def _unquote(kind: str, text: str) -> str:
    if kind == "double":
        return re.sub(r'\\([$`"\\])', r"\1", text)
    if kind != "ansi_c":
        return text
    # Browsers escape UTF-16 code units, so a character beyond U+FFFF arrives as a pair of surrogates.
    code_units = _ANSI_C_ESCAPE.sub(_decode_escape, text).encode("utf-16", "surrogatepass")
    return code_units.decode("utf-16", "replace")


def _decode_escape(escape: re.Match[str]) -> str:
    byte, code_unit, octal, character = escape.groups()
    if character is not None:
        return _ESCAPED_CHARACTERS.get(character, escape.group())
    return chr(int(octal, 8) if octal else int(byte or code_unit, 16))


def _iter_options(arguments: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield the long name and the value of each option that matters. A URL is yielded as `--url`."""
    remaining = list(reversed(arguments))
    while remaining:
        argument = remaining.pop()
        if not argument.startswith("-"):
            yield "--url", argument
            continue
        name = argument if argument.startswith("--") else argument[:2]
        attached = argument.removeprefix(name)  # This is a value, as in -XPOST, or further flags, as in -sS.
        name = _LONG_NAMES.get(name, name)
        if name in _OPTIONS_WITH_VALUE:
            if not (attached or remaining):
                raise UsageError(f"the curl command ends with {name}, which needs a value", hint=_COPY_HINT)
            yield name, attached or remaining.pop()
            continue
        if name in _FLAGS:
            yield name, ""
        elif not _IGNORED_FLAG.fullmatch(name):
            raise UsageError(f"cannot translate the curl option {name.partition('=')[0][:40]}", hint="leave it out")
        if attached:
            remaining.append(f"-{attached}")


def _parse_arguments(arguments: Sequence[str]) -> RecordedRequest:
    options = list(_iter_options(arguments))
    last_values = dict(options)
    urls = [value if "://" in value else f"http://{value}" for name, value in options if name == "--url"]
    if len(urls) != 1 or not is_url(urls[0]):
        raise UsageError("expected exactly one http:// or https:// URL in the curl command", hint=_COPY_HINT)
    # Browsers escape brackets and braces, which curl would otherwise expand.
    url = re.sub(r"\\([][{}])", r"\1", urls[0])
    data_parts = [_data_part(name, value) for name, value in options if name in _DATA_OPTIONS]
    body = "&".join(data_parts) if data_parts else None
    if body is not None and "--get" in last_values:
        url += f"&{body}" if "?" in url else f"?{body}"
        body = None
    if "--head" in last_values:
        default_method = "HEAD"
    else:
        default_method = "GET" if body is None else "POST"
    headers = dict(_iter_headers(options))
    if body is not None and "content-type" not in map(str.lower, headers):
        headers["Content-Type"] = "application/json" if "--json" in last_values else FORM_MEDIA_TYPE
    method = last_values.get("--request", default_method).upper()
    return RecordedRequest(url, method, headers, body, verify="--insecure" not in last_values)


def _data_part(option: str, value: str) -> str:
    if value.startswith("@") and option != "--data-raw":
        raise UsageError(f"the curl command reads {option} from a file", hint="put the data into the command")
    if option != "--data-urlencode":
        return value
    name, equals_sign, content = value.partition("=")
    return f"{name}={quote(content, safe='')}" if equals_sign else quote(value, safe="")


def _iter_headers(options: Sequence[tuple[str, str]]) -> Iterator[tuple[str, str]]:
    for option, value in options:
        if option == "--cookie" and "=" not in value:
            raise UsageError("the curl command reads its cookies from a file", hint="write them as -b 'NAME=VALUE'")
        if option in _HEADER_OPTIONS:
            yield _HEADER_OPTIONS[option], value
        elif option == "--user":
            yield "Authorization", basic_authorization(value)
        elif option == "--header" and not re.fullmatch(r"[\w-]+;", value):  # `NAME;` is a header without a value.
            yield parse_header(value)
