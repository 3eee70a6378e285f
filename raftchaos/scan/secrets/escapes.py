"""Finds known strings in a text, however a logger has quoted, escaped or encoded them.

Encoders disagree on which characters they escape, and how, so the forms of a string cannot be listed. Decoding is
unambiguous, however. The text is therefore decoded, and each match is traced back to the characters that it came from.
"""

import base64
import codecs
import html
import re
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Final
from urllib.parse import unquote_to_bytes

_MAX_LAYERS: Final = 3
"""The number of nested encodings that are decoded.

It is enough for the `repr` of a URL within a JSON log. The work grows exponentially with this number.
"""
_CONTROL_CHARACTERS: Final = dict(zip("abefnrtv", "\a\b\x1b\f\n\r\t\v", strict=True))

Span = tuple[int, int]
"""The start and the end of a slice."""


@dataclass(frozen=True)
class _Encoding:
    escape: re.Pattern[str]
    decode_escape: Callable[[str], str]

    def decode(self, text: str) -> str:
        return self.escape.sub(lambda match: self.decode_escape(match[0]), text)

    def origins(self, text: str) -> list[Span]:
        """Return the part of the text from which each character of the decoded text comes."""
        origins: list[Span] = []
        position = 0
        for match in self.escape.finditer(text):
            if (decoded := self.decode_escape(match[0])) != match[0]:
                origins += [(index, index + 1) for index in range(position, match.start())]
                origins += [match.span()] * len(decoded)
                position = match.end()
        return origins + [(index, index + 1) for index in range(position, len(text))]


def _text_of(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data.decode("latin-1")


def _decode_backslash(escape: str) -> str:
    if len(escape) == len(r"\n"):
        return _CONTROL_CHARACTERS.get(escape[1], escape[1])
    if escape[1] in "uU":
        characters = "".join(chr(int(number, 16)) for number in re.findall(r"[\da-fA-F]+", escape))
        return characters.encode("utf-16", "surrogatepass").decode("utf-16", "replace")  # This joins surrogate pairs.
    return _text_of(codecs.decode(escape, "unicode_escape").encode("latin-1"))


def _decode_base64(word: str) -> str:
    """Return the text that a word encodes, or the word itself if it encodes none."""
    standard_word = word.replace("-", "+").replace("_", "/")  # The word may use either alphabet of RFC 4648.
    try:
        return base64.b64decode(standard_word + "==").decode()
    except ValueError:
        return word


_BACKSLASH_ESCAPE: Final = re.compile(
    r"""(?: \\x[\da-fA-F]{2} | \\[0-3][0-7]{2} )+
      | (?: \\u[\da-fA-F]{4} )+ | \\U00(?:0[\da-fA-F]|10)[\da-fA-F]{4} | \\u\{[\da-fA-F]{1,5}\}
      | \\.""",
    re.VERBOSE | re.ASCII,
)
_ENCODINGS: Final = (
    _Encoding(_BACKSLASH_ESCAPE, _decode_backslash),  # JSON, shells, and the literals of most languages.
    _Encoding(re.compile(r"(?a)(?:%[\da-fA-F]{2})+"), lambda escape: _text_of(unquote_to_bytes(escape))),
    _Encoding(re.compile(r"\+"), lambda _: " "),  # Forms.
    _Encoding(re.compile(r"&#?\w{1,32};"), html.unescape),
    _Encoding(re.compile(r"""'"'"'|'\\''|'{2}"""), lambda _: "'"),  # Shells and SQL.
    _Encoding(re.compile('""'), lambda _: '"'),  # CSV.
    _Encoding(re.compile(r"(?a)[\w+/-]{8,}={0,2}"), _decode_base64),
)


def find_all(strings: Collection[str], text: str, layers: int = _MAX_LAYERS) -> set[Span]:
    """Return the parts of a text that are one of the non-empty strings, under up to `layers` encodings."""
    spans: set[Span] = set()
    for string in strings:
        start = -1
        while (start := text.find(string, start + 1)) >= 0:
            spans.add((start, start + len(string)))
    if not strings or layers == 0:
        return spans
    for encoding in _ENCODINGS:
        decoded = encoding.decode(text)
        if decoded != text and (decoded_spans := find_all(strings, decoded, layers - 1)):
            origins = encoding.origins(text)
            spans.update((origins[start][0], origins[end - 1][1]) for start, end in decoded_spans)
    return spans
