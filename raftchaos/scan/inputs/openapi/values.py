"""Lists plausible values for a field, the most promising first.

A document seldom states all that a service demands, so the next value is tried if the service refuses one. Texts that
name a record are new in each run, because they must often be unique. All values are ordinary ones: the aim is a
request that works, and not one that finds a bug in validation.
"""

import contextlib
import datetime
import math
import random
import re
import string
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from rstr.xeger import Xeger

from raftchaos.common.schema import safe_regex
from raftchaos.probes.catalog.http_requests import PLACEHOLDER, UNIQUE_NAME, UUID_NAME
from raftchaos.probes.http.sequence import generated_values
from raftchaos.scan.inputs.openapi.document import Json, as_list
from raftchaos.scan.inputs.openapi.nouns import words_of
from raftchaos.scan.inputs.openapi.refusals import demanded_pattern, suggested_texts
from raftchaos.scan.inputs.openapi.safeguards import with_reserved_addresses

MAX_GENERATED_LENGTH: Final = 100
"""The largest `minItems` or `minLength` that is satisfied."""
UNIQUE: Final = f"${{{UNIQUE_NAME}}}"
MAX_ENUM_VALUES: Final = 3
"""The number of a field's enumerated values that are tried."""
_MAX_PATTERN_ATTEMPTS: Final = 50
_PATTERN_REPETITIONS: Final = 10
"""The longest repetition for `*` and `+` in a pattern."""
_UNUSED_NUMBERS: Final = (1_000_000_000, 2_000_000_000)
"""A range of identifiers that hardly any record has, and that a 32-bit column can hold."""
_UNIQUE_NUMBERS: Final = (1_000_000, 9_999_999)
"""The range for a number that may be an identifier or an amount. A 32-bit column can hold the sum of 200 of them."""
_MAX_UNIQUE_NUMBER: Final = 1_000_000
_MIN_RANDOM_CHARACTERS: Final = 6
"""The number of random characters that make a text unique to its run. Even digits then give a million texts."""
_RANDOMNESS_SAMPLES: Final = 20
_UNIQUE_DAYS: Final = 9_000
_NAMING_WORDS: Final = frozenset(
    [
        "name",
        "title",
        "slug",
        "username",
        "login",
        "email",
        "label",
        "key",
        "sku",
        "handle",
        "alias",
        "url",
        "identifier",
    ]
)
"""The last words of the fields that name a record, and may have to be unique."""
_PROSE_WORDS: Final = frozenset(["description", "notes", "note", "comment", "content", "text", "body", "summary"])
_QUANTITY_WORDS: Final = frozenset(
    [
        *("amount", "price", "cost", "total", "fee", "balance", "cents", "quantity", "qty", "count", "stock", "points"),
        *("size", "length", "width", "height", "weight", "limit", "max", "min", "capacity", "rate", "percent"),
        *("rating", "score", "priority", "position", "age", "year", "duration", "timeout", "interval", "latitude"),
        *("longitude", "days", "hours", "minutes", "seconds", "pages", "copies", "seats", "guests", "retries"),
    ]
)
"""The words in the names of quantities, which may get small values. Any other number may be the ID of a record."""
_WORDS_OF_TRUE_FLAGS: Final = frozenset(
    ["active", "enabled", "accept", "agree", "consent", "terms", "confirm", "visible", "published", "available"]
)
"""The flags that a service may demand to be true. Any other required flag is false at first."""
_WORDS_OF_ENDS: Final = frozenset(
    ["end", "ends", "until", "to", "due", "expires", "expiry", "expiration", "deadline", "out", "stop", "close"]
)
_FORMAT_BY_WORD: Final = {
    "email": "email",
    "mail": "email",
    "emailaddress": "email",
    "url": "uri",
    "uri": "uri",
    "link": "uri",
    "website": "uri",
    "href": "uri",
    "uuid": "uuid",
    "guid": "uuid",
    "password": "password",
    "date": "date",
    "day": "date",
    "at": "date-time",
    "timestamp": "date-time",
    "time": "date-time",
    "ip": "ipv4",
    "ipaddress": "ipv4",
    "host": "hostname",
    "domain": "hostname",
    "price": "decimal",
    "amount": "decimal",
}
"""The format of a text whose schema states none, by a word of its name."""
_TEXTS_BY_FORMAT: Final = {
    "uuid": [f"${{{UUID_NAME}}}"],
    "email": ["{unique}@example.com"],
    "uri": ["https://example.com/{unique}", "http://localhost/{unique}"],
    "hostname": ["{unique}.example.com"],
    "duration": ["PT1H", "01:00:00"],
    "decimal": ["1"],
    "ipv4": ["192.0.2.1"],
    "ipv6": ["2001:db8::1"],
    "byte": ["c2FtcGxl"],
    "color": ["#336699", "336699"],
    "phone": ["+12025550123"],
    "timezone": ["UTC", "Europe/Berlin"],
    "currency": ["USD"],
    "country": ["US"],
    "language": ["en"],
    "locale": ["en-US", "en"],
    "cron": ["0 0 1 1 *"],
}
_MEASURE_FORMATS: Final = ("date", "date-time", "time", "duration", "decimal", "byte", "color", "cron")
"""The formats of the texts that describe a record, and name none."""
_ADDRESS_FORMATS: Final = ("hostname", "ipv4", "ipv6", "phone")
"""The formats whose examples may be real addresses, and cannot be moved to a reserved domain."""
_FORMAT_ALIASES: Final = {"url": "uri", "iri": "uri", "idn-email": "email", "datetime": "date-time", "uuid4": "uuid"}
_QUOTED_WORD: Final = re.compile(r"""[`'"]([a-zA-Z][\w-]{0,39})[`'"]""")
_DESCRIBES_EMAIL: Final = re.compile(r"(\S+ ){0,2}e-?mail address", re.IGNORECASE)
_EXPECTED_KIND: Final = re.compile(
    r"(?:valid|be|expected|not) (?:an? )?(?:iso ?8601 )?"
    r"(email|url|uri|uuid|datetime|date|color|timezone|phone|integer|number|boolean|json|object|dictionary|array|list)\b"
)
_VALUES_BY_KIND: Final[dict[str, Any]] = {
    **dict.fromkeys(("integer", "number"), 1),
    **{kind: {} for kind in ("json", "object", "dictionary")},
    **{kind: [] for kind in ("array", "list")},
    "boolean": False,
}


@dataclass(frozen=True, eq=False)
class Generated:
    """A value that is new in each run, and that neither `${unique}` nor `${uuid}` can stand for."""

    generate: Callable[[], str | int]
    is_unique: bool = True
    """Whether there are so many possible values that no existing record has the same one."""


@dataclass(frozen=True)
class File:
    """A file for an upload. Its content is ASCII, since the body of a request is text."""

    name: str
    media_type: str
    content: str


_FILES: Final = (
    File("sample.txt", "text/plain", f"A sample for {UNIQUE}.\n"),  # A service may store equal files only once.
    File("sample.gif", "image/gif", "GIF89a\1\0\1\0\0\0\0,\0\0\0\0\1\0\1\0\0\2\2D\1\0;"),  # It has one pixel.
)
_PASSWORD: Final = Generated(lambda: "Zq7!" + _random_letters(12))
"""The password for all fields of a flow, so that a password equals its confirmation."""
_NEW_PASSWORD: Final = Generated(_PASSWORD.generate)


def names_record(field_name: str) -> bool:
    """Return whether a text field appears to name its record, as `title` and `userName` do."""
    return not _NAMING_WORDS.isdisjoint(words_of(field_name)[-1:])


def is_prose(field_name: str) -> bool:
    """Return whether a text field appears to hold whatever a person writes, as `description` does."""
    return not _PROSE_WORDS.isdisjoint(words_of(field_name)[-1:])


def type_of(schema: Json) -> str | None:
    """Return the type of a flattened schema. If it states none, infer it from its other keywords."""
    if stated := next((name for name in as_list(schema.get("type")) or [schema.get("type")] if name != "null"), None):
        return str(stated)
    if schema.get("properties"):
        return "object"
    return "array" if "items" in schema else None


def is_free_text(name: str, schema: Json) -> bool:
    """Return whether a field appears to accept any short text."""
    is_constrained = _format_of(name, schema) or any(key in schema for key in ("enum", "const", "pattern"))
    return type_of(schema) == "string" and not is_constrained


def has_format(name: str, schema: Json) -> bool:
    """Return whether a text field holds something like an email address or a date."""
    return _format_of(name, schema) is not None


def listed_values(schema: Json) -> list[Any]:
    """Return the constant or the enumerated values of a schema, without empty ones."""
    if "const" in schema:
        return [schema["const"]]
    return [value for value in as_list(schema.get("enum")) if value not in (None, "")]


def is_usually_true(flag_name: str) -> bool:
    """Return whether a service may refuse a request, or the later ones, unless a flag is true."""
    return not _WORDS_OF_TRUE_FLAGS.isdisjoint(words_of(flag_name))


def is_unique(value: object) -> bool:
    """Return whether a value from this module is unique to its run."""
    if isinstance(value, Generated):
        return value.is_unique
    return isinstance(value, str) and (UNIQUE in value or f"${{{UUID_NAME}}}" in value)


def is_measure(name: str, schema: Json) -> bool:
    """Return whether a field holds an amount, a time or the like, whose values identify no record."""
    if type_of(schema) not in ("integer", "number"):
        return _format_of(name, schema) in _MEASURE_FORMATS
    is_fraction = schema.get("format") in ("float", "double", "decimal")
    has_small_range = _number_near(schema, _UNIQUE_NUMBERS[1]) < _UNIQUE_NUMBERS[1]
    words = words_of(name)
    outer_words = (*words[:1], *words[-1:])
    is_quantity = any(word in _QUANTITY_WORDS or word.removesuffix("s") in _QUANTITY_WORDS for word in outer_words)
    return is_fraction or has_small_range or is_quantity


def unique_to_run(name: str, schema: Json, suffix: str) -> list[Any]:
    """Return a value that no existing record has in a field, or nothing if the schema allows none."""
    if type_of(schema) in ("integer", "number"):
        return [Generated(partial(random.randint, *_UNIQUE_NUMBERS))]
    return list(filter(is_unique, _texts(name, schema, UNIQUE + suffix)))[:1]


def unused_identifier(schema: Json) -> object:
    """Return a value that no existing record has as its identifier."""
    if type_of(schema) in ("integer", "number"):
        return Generated(partial(random.randint, *_UNUSED_NUMBERS))
    return f"${{{UUID_NAME}}}"


def scalar_values(name: str, schema: Json, stated: list[Any], suffix: str, *, is_change: bool) -> list[Any]:
    """Return values for a text, a number or a file that has no `listed_values`. Texts may contain placeholders.

    Args:
        schema: The field's flattened schema.
        stated: The examples and the default in the document.
        suffix: Letters that tell the unique texts of this request from those of the flow's other requests.
        is_change: Whether the request changes a record. A number then differs from the one at its creation.
    """
    match type_of(schema):
        case "integer" | "number":
            numbers = [_number_near(schema, preferred) for preferred in ((2, 1, 10) if is_change else (1, 10, 0))]
            return [*filter(None, stated), *numbers]  # Generators of documents put in 0 for any number.
        case "file":
            return list(_FILES)
    if schema.get("format") == "binary" or "contentMediaType" in schema:
        return list(_FILES)
    texts = list(_texts(name, schema, UNIQUE + suffix))
    may_be_real_address = _format_of(name, schema) in _ADDRESS_FORMATS
    stated = [] if may_be_real_address else [value for value in stated if value not in ("", "string")]
    prefers_own_text = names_record(name) or is_prose(name) or _format_of(name, schema) in ("uuid", "email", "password")
    # A schema without a type may also mean an object or a number.
    others = described_values(schema) if type_of(schema) == "string" else [{}, 1]
    return [*texts[:1], *stated, *texts[1:], *others] if prefers_own_text else [*stated, *texts, *others]


def suggested_values(name: str, complaint: str, suffix: str) -> list[Any]:
    """Return the values that the service's complaint about a field suggests, such as a URL for "must be a URL"."""
    suggested: list[Any] = list(map(with_reserved_addresses, suggested_texts(complaint, UNIQUE + suffix)))
    for word in _EXPECTED_KIND.findall(complaint.lower()):
        if word in _VALUES_BY_KIND:
            suggested.append(_VALUES_BY_KIND[word])
        else:
            suggested += list(_texts(name, {"format": word}, UNIQUE + suffix))[:1]
    if (pattern := demanded_pattern(complaint)) is not None:
        suggested += list(_texts(name, {"pattern": pattern}, UNIQUE + suffix))[:1]
    return suggested


def described_values(schema: Json) -> list[str]:
    """Return the first words that a description quotes. They are often the values that no `enum` lists."""
    return _QUOTED_WORD.findall(str(schema.get("description")))[:MAX_ENUM_VALUES]


def varying_values(name: str, schema: Json, suffix: str) -> list[Any]:
    """Return a value that is new in each run, if the field is a free text, an integer or a date."""
    if "enum" in schema:
        return []
    if type_of(schema) == "integer":
        lowest, highest = (math.ceil(_number_near(schema, preferred)) for preferred in (1, _MAX_UNIQUE_NUMBER))
        return [Generated(partial(random.randint, lowest, max(lowest, highest)), is_unique=False)]
    if _format_of(name, schema) == "date":
        return [Generated(_random_date, is_unique=False)]
    return list(_texts(name, schema, UNIQUE + suffix))[:1] if type_of(schema) == "string" else []


def _random_date() -> str:
    return str(datetime.date(2000, 1, 1) + datetime.timedelta(random.randrange(_UNIQUE_DAYS)))


def _format_of(name: str, schema: Json) -> str | None:
    stated = str(schema.get("format")).lower()
    words = words_of(name)
    formats = [_FORMAT_ALIASES.get(stated, stated), "".join(words[-2:]), *words[-1:]]
    formats += [word for word in words if word == "password"]
    formats += ["email"] if _DESCRIBES_EMAIL.match(str(schema.get("description"))) else []
    for candidate in formats:
        text_format = (
            candidate if candidate == stated and stated == "time" else _FORMAT_BY_WORD.get(candidate, candidate)
        )
        if text_format in _TEXTS_BY_FORMAT or text_format in ("date", "date-time", "time", "password", "version"):
            return text_format
    return None


def _texts(name: str, schema: Json, unique: str) -> Iterator[str | Generated]:
    """Yield the texts that fit the format, the length and the pattern of a schema."""
    text_format = _format_of(name, schema)
    min_length = min(int(number_at(schema, "minLength") or 1), MAX_GENERATED_LENGTH)
    max_length = int(number_at(schema, "maxLength") or MAX_GENERATED_LENGTH)
    candidates: list[str | Generated] = [
        text.replace("{unique}", unique) for text in _TEXTS_BY_FORMAT.get(text_format or "", [])
    ]
    if text_format in ("date", "date-time"):
        candidates += _times(name, is_date_first=text_format == "date")
    elif text_format == "time":
        candidates.append("12:00:00" if _WORDS_OF_ENDS.isdisjoint(words_of(name)) else "13:00:00")
    elif text_format == "version":
        candidates.append(Generated(lambda: f"1.0.{random.randint(1, _MAX_UNIQUE_NUMBER)}"))
    elif text_format == "password":
        candidates.append(_NEW_PASSWORD if "new" in words_of(name) else _PASSWORD)
    candidates.append(unique + "a" * (min_length - len(_sample_of(unique))))
    if max_length < len(_sample_of(unique)):
        candidates.append(_random_text(partial(_random_letters, max_length)))
    pattern = schema.get("pattern")
    fitting = [candidate for candidate in candidates if _fits(_sample_of(candidate), pattern, min_length, max_length)]
    yield from fitting
    if fitting:
        return
    for length in (max(min_length, _PATTERN_REPETITIONS), min_length):  # Only a long text is unique.
        if isinstance(pattern, str) and _matching_text(pattern, length, max_length):
            yield _random_text(partial(_matching_text, pattern, length, max_length))
            return
    yield from candidates[:1]


def _random_text(generate: Callable[[], str]) -> Generated:
    """Return a generated text, which is unique if enough of its characters vary."""
    samples = [generate() for _ in range(_RANDOMNESS_SAMPLES)]
    varying_count = sum(len(set(characters)) > 1 for characters in zip(*samples, strict=False))
    return Generated(generate, is_unique=varying_count >= _MIN_RANDOM_CHARACTERS)


def _times(name: str, *, is_date_first: bool) -> list[str]:
    """Return a time in the future and one in the past, each also as a date. An end follows a start."""
    is_end = not _WORDS_OF_ENDS.isdisjoint(words_of(name))
    today = datetime.datetime.now(datetime.UTC).date()
    dates = [today + datetime.timedelta(days=days + is_end) for days in (30, -3)]
    times = [f"{date}T12:00:00Z" for date in dates]
    return [*map(str, dates), *times] if is_date_first else [*times, *map(str, dates)]


def _sample_of(value: str | Generated) -> str:
    if isinstance(value, Generated):
        return str(value.generate())
    return PLACEHOLDER.sub(lambda match: generated_values()[match[1]], value)


def _fits(text: str, pattern: object, min_length: int, max_length: int) -> bool:
    """Return whether a text satisfies a schema. A pattern that RE2 cannot read, as with a lookahead, allows any."""
    is_checked = isinstance(pattern, str) and safe_regex.validate_regex(pattern) is None
    return min_length <= len(text) <= max_length and (not is_checked or safe_regex.search(str(pattern), text))


def _matching_text(pattern: str, min_length: int, max_length: int) -> str:
    """Return a random text that matches a pattern, or an empty one if none is found."""
    generator = Xeger(star_plus_limit=max(min_length, _PATTERN_REPETITIONS))
    with contextlib.suppress(re.error, ValueError, LookupError, OverflowError):  # Python cannot read every dialect.
        for _ in range(_MAX_PATTERN_ATTEMPTS):
            text = with_reserved_addresses(generator.xeger(pattern))
            if text.isprintable() and _fits(text, pattern, min_length, max_length):
                return text
    return ""


def _random_letters(count: int) -> str:
    return "".join(random.choices(string.ascii_lowercase, k=count))


def number_at(schema: Json, key: str) -> float | None:
    """Return a keyword of a schema if it is a finite number."""
    value = schema.get(key)
    is_number = isinstance(value, int) or (isinstance(value, float) and math.isfinite(value))
    return value if is_number and not isinstance(value, bool) else None


def _number_near(schema: Json, preferred: float) -> float:
    """Return the number within the schema's bounds that is closest to the preferred one."""
    number = preferred * (number_at(schema, "multipleOf") or 1)
    if (minimum := number_at(schema, "minimum")) is not None:
        # Before OpenAPI 3.1, `exclusiveMinimum` was a flag beside `minimum`.
        number = max(number, minimum + 1 if schema.get("exclusiveMinimum") is True else minimum)
    if (exclusive_minimum := number_at(schema, "exclusiveMinimum")) is not None:
        number = max(number, exclusive_minimum + 1)
    if (maximum := number_at(schema, "maximum")) is not None:
        number = min(number, maximum)
    exclusive_maximum = maximum if schema.get("exclusiveMaximum") is True else number_at(schema, "exclusiveMaximum")
    if exclusive_maximum is not None and number >= exclusive_maximum:
        number = exclusive_maximum - 1
        lower_bound = minimum if exclusive_minimum is None else exclusive_minimum
        if lower_bound is not None and number <= lower_bound and schema.get("type") != "integer":
            number = (lower_bound + exclusive_maximum) / 2
    return int(number) if number == int(number) else number
