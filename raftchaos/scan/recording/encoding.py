"""Converts the values of a scan recording to plain data for JSON, and back.

The data follows the types, as with msgspec, except in these ways:

- It has no secrets. A scan keeps no bodies, header values or SQL literals in the first place. `Encoder` also removes
  free text, and masks the names that may contain a secret.
- It outlasts changes of the types. Enumerations are stored by name, a field that no longer exists is ignored, and a new
  field gets its default.
- An `Outcome` includes its content, which is not one of its fields.
"""

import dataclasses
import functools
import hashlib
import math
import re
import secrets
from collections.abc import Callable, Collection, Mapping
from enum import Enum
from typing import Any, Final, cast

import msgspec
from msgspec import inspect

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.model.content import WHOLE_BODY, Content
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.rows import Cell, CellChange, CellKind
from raftchaos.scan.secrets.redaction import Redactor

_Adapter = Callable[[Any], Any]

_CONTENT_FIELD: Final = "content"
_FIELD_NAME: Final = re.compile(r"[A-Za-z_$-]{0,32}(\[\*\])*")
"""A part of a JSON path that names a field. Any other key may be data, such as an address or a token."""
_EMAIL_ADDRESS: Final = re.compile(r"(?<![\w.+-])[\w.+-]+(?:@|%40)[A-Za-z][\w-]*(?:\.[\w-]+)+")
"""An email address, which may occur in the path of a request, in a JSON key, or in the name of a client."""
_MIN_WORD_SECRET_LENGTH: Final = 8
"""A secret that is a shorter word, such as the service's name, would make the paths of requests unreadable."""
_MIN_CODE: Final = 1000
"""The smallest change of a number that is left out of a recording.

The number may be a secret code of four digits, and a change from 0 would be the code itself.
"""
_HASH_BYTES: Final = 6
"""Among a million different values, two have the same hash with a probability of 0.2 %."""
_CACHED_TEXTS: Final = 10_000
"""Most names and statements recur in every trial, and the search for secrets is slow."""


class Encoder:
    """Encodes the values of one recording. Equal texts stay equal and different ones different, even if masked."""

    def __init__(self, known_secrets: Collection[str]) -> None:
        self._redactor = Redactor(known_secrets)
        self._url_redactor = Redactor(secret for secret in known_secrets if len(secret) >= _MIN_WORD_SECRET_LENGTH)
        # The key is never stored, so a guessed value cannot be tested against a hash.
        self._hash_key = secrets.token_bytes()
        self._cached_text = functools.lru_cache(_CACHED_TEXTS)(self._text)

    def encode(self, value: Any) -> Any:
        """Return a value as dicts, lists, strings and numbers."""
        match value:
            case Enum():
                return value.value if isinstance(value, str) else value.name
            case str():
                return self._cached_text(value)
            case float():
                return value if math.isfinite(value) else str(value)
            case None | int():
                return value
            case tuple() | list():
                return list(map(self.encode, value))
            case frozenset():
                return sorted(map(self.encode, value))
            case Mapping():
                return {self.encode(key): self.encode(item) for key, item in value.items()}
        return self._encode_object(value)

    def _encode_object(self, value: Any) -> Any:
        match value:
            case Call():  # Calls are most of a recording, and this omits their defaults.
                return self.encode(msgspec.to_builtins(value))
            case Cell(kind=CellKind.STATE):
                # The text of a state is left out: only a later comparison shows whether it is the same in each run.
                return self._encode_fields(msgspec.structs.replace(value, text=""))
            case CellChange(difference=float(difference)) if abs(difference) >= _MIN_CODE:
                return self._encode_fields(msgspec.structs.replace(value, difference=None))
            case Outcome():  # The detail may quote a response.
                fields = self._encode_fields(msgspec.structs.replace(value, detail=""))
                return fields | {_CONTENT_FIELD: self.encode(value.content)}
            case Content():  # The key of Python's own hash is known if PYTHONHASHSEED is set.
                hashes = {path: int(self._hash(str(value_hash)), 16) for path, value_hash in value.hashes.items()}
                return self._encode_fields(dataclasses.replace(value, hashes=hashes))
        return self._encode_fields(value)

    def _encode_fields(self, value: Any) -> dict[str, Any]:
        fields = _type_info(type(value)).fields
        return {field.encode_name: self.encode(getattr(value, field.name)) for field in fields}

    def _text(self, text: str) -> str:
        if text.startswith((f"{WHOLE_BODY}.", f"{WHOLE_BODY}[")):
            path = _EMAIL_ADDRESS.sub(lambda address: f".#{self._hash(address[0])}", text)
            return ".".join(map(self._path_part, path.split(".")))
        masked = self._redactor.name(self._url_redactor.known_secrets(text) if "/" in text else text)
        masked = _EMAIL_ADDRESS.sub("…", masked)
        return text if masked == text else f"{masked}#{self._hash(text)}"

    def _path_part(self, part: str) -> str:
        is_harmless = _FIELD_NAME.fullmatch(part) and self._redactor.known_secrets(part) == part
        return part if is_harmless else f"#{self._hash(part)}"

    def _hash(self, text: str) -> str:
        data = text.encode(errors="surrogatepass")
        return hashlib.blake2b(data, key=self._hash_key, digest_size=_HASH_BYTES).hexdigest()


def decode[T](data: Any, value_type: type[T]) -> T:
    """Return the value that `Encoder.encode` has turned into `data`. Raises `ValueError` if it is not of this type."""
    try:
        return msgspec.convert(_adapter_for(cast(type, value_type))(data), value_type)
    except (AttributeError, KeyError, TypeError) as error:
        raise ValueError(f"the data is not that of {value_type.__name__}: {error!r}") from None


_type_info: Final[Callable[[type], Any]] = functools.cache(inspect.type_info)


@functools.cache
def _adapter_for(value_type: type) -> _Adapter:
    return _object_adapter(_type_info(value_type))


def _adapter(info: inspect.Type) -> _Adapter | None:
    """Return the function that prepares stored data for `msgspec.convert`, or None if the data needs no change."""
    match info:
        case inspect.StructType(array_like=False) | inspect.DataclassType():
            return _object_adapter(info)
        case inspect.EnumType(cls=enumeration) if not issubclass(enumeration, str):
            return lambda name: enumeration[name].value
        case inspect.FloatType(le=None):  # JSON has no infinite numbers.
            return float
        case inspect.UnionType(types=(member, inspect.NoneType())) if adapt_member := _adapter(member):
            return lambda data: None if data is None else adapt_member(data)
        case inspect.CollectionType(item_type=item_type) if adapt_item := _adapter(item_type):
            return lambda items: list(map(adapt_item, items))
    return None


def _object_adapter(info: inspect.StructType | inspect.DataclassType) -> _Adapter:
    names = {field.encode_name for field in info.fields}
    adapters = {field.encode_name: adapt for field in info.fields if (adapt := _adapter(field.type))}

    def adapt_fields(data: dict[str, Any]) -> dict[str, Any]:
        fields = dict(data) if data.keys() <= names else {name: data[name] for name in names.intersection(data)}
        for name, adapt in adapters.items():
            if name in fields:
                fields[name] = adapt(fields[name])
        return fields

    def build_outcome(data: dict[str, Any]) -> Outcome:
        return msgspec.convert(adapt_fields(data), Outcome).with_content(decode(data[_CONTENT_FIELD], Content))

    return build_outcome if info.cls is Outcome else adapt_fields
