"""Documents of other tools as plain data that remembers its lines, and which of their fields were read.

Whatever a translator does not take is reported as lost, also fields that nobody has heard of: see DESIGN.md.
"""

from __future__ import annotations

import datetime
import json
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

import yaml

from raftchaos import limits
from raftchaos.imports.never_matters import ALL, NeverMatters
from raftchaos.imports.units import number, percentage, seconds, size
from raftchaos.model.problems import WHOLE, Path, Problem, invalid, path_text, shown
from raftchaos.model.violations import InvalidSyntax

_VALUES: Final = 50_000
"""Of one file, aliases written out: a few lines of them can stand for billions."""
_CHARACTERS: Final = 16 * limits.DOCUMENT
"""Of all these values together."""

_FLAGS: Final = {"true": True, "false": False}
T = TypeVar("T")

_LOADER: Final[Any] = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


@dataclass(frozen=True, slots=True)
class Remark:
    """What became of a field of a foreign document."""

    file: str
    line: int
    path: str
    text: str

    def __str__(self) -> str:
        return f"{self.file}:{self.line}: {self.path}: {self.text}"


@dataclass(slots=True)
class Remarks:
    """What could not be carried over, what was decided for the reader, and what never matters: each once."""

    lost: dict[Remark, None] = field(default_factory=dict)
    decided: dict[Remark, None] = field(default_factory=dict)
    ignored: dict[Remark, None] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Place:
    """Where a document is, and where remarks about it go."""

    file: str
    node: yaml.Node
    remarks: Remarks
    _found: dict[yaml.Node, dict[str | int, yaml.Node]] = field(default_factory=dict)
    """What is in a node, once it was looked for: a long list may have a remark for each item."""

    def lost(self, path: Path, text: str) -> None:
        """The value at this path could not be carried over."""
        self.remarks.lost.setdefault(self._remark(path, text))

    def named(self, name: str) -> Path:
        """The path of the first mapping with this name; that of the document if there is none."""
        left: list[tuple[Path, yaml.Node]] = [((), self.node)]
        while left:
            path, node = left.pop()
            if path[-1:] == ("name",) and node.value == name:
                return path[:-1]
            left += reversed([((*path, part), inner) for part, inner in _inside(node)])
        return ()

    def decided(self, path: Path, text: str) -> None:
        """Something was decided about the value at this path."""
        self.remarks.decided.setdefault(self._remark(path, text))

    def ignored(self, path: Path, text: str) -> None:
        """The value at this path never matters."""
        self.remarks.ignored.setdefault(self._remark(path, text))

    def at(self, path: Path) -> yaml.Node:
        """The node at this path, or the last one on the way there."""
        node = self.node
        for part in path:
            if node not in self._found:
                self._found[node] = dict(_inside(node))
            node = self._found[node].get(part, node)
        return node

    def _remark(self, path: Path, text: str) -> Remark:
        return Remark(self.file, self.at(path).start_mark.line + 1, path_text(path), text)


class Part:
    """A mapping in a foreign document. Each field is taken once, by whoever knows what it means."""

    def __init__(self, data: object, path: Path, place: Place) -> None:
        self.path = path
        self._place = place
        self._all = dict(data) if isinstance(data, Mapping) else {}
        self._left = dict(self._all)
        self._inner: list[Part] = []

    def __contains__(self, name: str) -> bool:
        return self._left.get(name) not in (None, "", [], {})

    @property
    def names(self) -> list[str]:
        """Of the fields that are left."""
        return list(self._left)

    def peek(self, name: str) -> Any:
        """The value of a field, which is still to be taken."""
        return self._left.get(name)

    def take(self, *names: str) -> Any:
        """The value of the first of these fields that has one, else None. Others that differ from it are left."""
        value = next((self._left[name] for name in names if name in self), None)
        for name in [name for name in names if name not in self or self._left[name] == value]:
            self._left.pop(name, None)
        return value

    def _read(self, names: tuple[str, ...], read: Callable[[Any], T | None], expected: str) -> T | None:
        """Takes a field; a value that cannot be read is reported."""
        name = next((name for name in names if name in self), "")
        value = self.take(*names)
        found = None if value is None else read(value)
        if found is None and value is not None:
            self._place.lost((*self.path, name), f"found {shown(value)}, expected {expected}")
        return found

    def text(self, *names: str, default: str = "") -> str:
        """The same as text; numbers are often written without quotes, or with them where others have none."""
        return self._read(names, _text, "text") or default

    def texts(self, *names: str) -> list[str]:
        """A list of texts, also if only one stands there, or several with commas."""
        return self._read(names, _texts, "a list of texts") or []

    def number(self, *names: str) -> float | None:
        """A number, also as text or with a percent sign."""
        return self._read(names, percentage, "a number")

    def seconds(self, *names: str) -> float | None:
        """A time in seconds, written as 90, 1m30s or 500ms."""
        return self._read(names, seconds, "a time such as 30s")

    def size(self, *names: str) -> int | None:
        """Bytes, as dd counts them: 1KB are 1000, 1K and 1KiB are 1024."""
        return self._read(
            names, lambda value: size(value, binary=not str(value).lower().endswith("b")), "a size such as 256MB"
        )

    def flag(self, *names: str, default: bool = False) -> bool:
        """True or false, also as text."""
        found = self._read(names, lambda value: _FLAGS.get(str(value).lower()), "true or false")
        return default if found is None else found

    def choice(self, name: str, words: Collection[str], default: str = "") -> str:
        """One of these words, in any case of letters; else the default."""
        known = {word.lower(): word for word in words}
        return self._read((name,), lambda value: known.get(str(value).lower()), " or ".join(words)) or default

    def only(self, name: str, *values: object, otherwise: str) -> None:
        """Takes a field that has one of these values, which say what is done here anyway; any other is lost."""
        if _plain(self.peek(name)) in map(_plain, values):
            self.take(name)
        self.lose(otherwise, name)

    def mapping(self, *names: str) -> dict[str, Any]:
        """A mapping that is carried over whole, such as headers."""
        return self._read(names, lambda value: dict(value) if isinstance(value, Mapping) else None, "a mapping") or {}

    def part(self, name: str) -> Part:
        """The mapping in a field, empty if there is none."""
        return self._part(self.take(name), (*self.path, name))

    def parts(self, *names: str) -> list[Part]:
        """The mappings of a list."""
        name = next((name for name in names if name in self), "")
        items = self._read(names, lambda value: value if isinstance(value, list) else None, "a list") or []
        path = (*self.path, name) if name else self.path
        return [self._part(item, (*path, index)) for index, item in enumerate(items)]

    def fill(self, change: Callable[[str], str]) -> None:
        """Replace every text in the remaining fields with the result of `change`."""
        self._left = _each_text(self._left, change)

    def _part(self, data: object, path: Path) -> Part:
        part = Part(data, path, self._place)
        if not isinstance(data, Mapping) and data is not None:
            part.lose(f"found {shown(data)}, expected a mapping")
        self._inner.append(part)
        return part

    def again(self) -> Part:
        """The same with all its fields, for one of several uses. They are no longer this part's to report."""
        self._left.clear()
        return self._part(self._all, self.path)

    def put(self, name: str, value: object) -> None:
        """Sets a field that follows from others."""
        self._left[name] = value

    def lose(self, text: str, *names: str) -> None:
        """Reports that those of these fields that have a value, or all that is here, could not be carried over."""
        self._report(self._place.lost, text, names)

    def approximate(self, text: str, *names: str) -> None:
        """The same for what has a near equivalent, or no effect there either: the reader should check it."""
        self._report(self._place.decided, text, names)

    def _report(self, tell: Callable[[Path, str], None], text: str, names: tuple[str, ...]) -> None:
        for name in [name for name in names if name in self]:
            del self._left[name]
            tell((*self.path, name), text)
        if not names:
            self._left.clear()
            self._inner.clear()
            tell(self.path, text)

    def leave_out(self, text: str, about: str = "") -> None:
        """Tells that a part of what is here could not be carried over; `about`: the name that it has."""
        self._place.lost((about and self._place.named(about)) or self.path, text)

    def decide(self, text: str, *names: str) -> None:
        """Tells something that the reader should know, or decide otherwise."""
        self._place.decided((*self.path, *names[:1]), text)

    def ignore(self, *rows: NeverMatters) -> None:
        """Leaves out the fields that these rows of the table name."""
        for row in rows:
            if names := tuple(self.names if ALL in row.names else row.names):
                self._report(self._place.ignored, row.reason, names)

    def finish(self) -> None:
        """Reports as lost what nobody took, here and in all parts of it."""
        for name in self.names:
            self.lose("there is no such thing here", name)
        for part in self._inner:
            part.finish()
        self._inner.clear()


def read(text: str, file: str, remarks: Remarks) -> list[Part]:
    """The documents of a text, JSON or YAML. Raises InvalidDocument."""
    if text.lstrip()[:1] in ("{", "["):
        text = text.replace("\t", " ")  # JSON may be indented with tabs, YAML not; within texts it has none
    documents: list[Part] = []
    budget = _Budget(file)
    try:
        budget.check_depth(text)
        loader = _LOADER(text)
        try:
            while loader.check_node():
                node = loader.get_node()
                data = budget.plain(loader.construct_document(node))
                if data is not None:
                    documents += _documents(data, Place(file, node, remarks))
        finally:
            loader.dispose()
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        line = mark.line + 1 if mark is not None else 1
        what = getattr(error, "problem", None) or str(error).splitlines()[0]
        raise invalid(
            [Problem(file, WHOLE, line, f"neither YAML nor JSON ({what})", InvalidSyntax("an experiment"))]
        ) from None
    except ValueError as error:  # a date such as 2026-13-45, a number with thousands of digits
        raise invalid([Problem(file, WHOLE, 1, str(error)[:200], InvalidSyntax("an experiment"))]) from None
    return documents


def _documents(data: object, place: Place) -> Iterator[Part]:
    """A document, or those of a list, as `kubectl get -o yaml` writes them."""
    if isinstance(data, Mapping) and data.get("kind") == "List" and isinstance(data.get("items"), list):
        yield from (Part(item, ("items", index), place) for index, item in enumerate(data["items"]))
    elif isinstance(data, list):
        yield Part({"": data}, (), place)
    else:
        yield Part(data, (), place)


@dataclass(slots=True)
class _Budget:
    """Keeps a small file from becoming huge data."""

    file: str
    values: int = 0
    characters: int = 0

    def check_depth(self, text: str) -> None:
        depth = 0
        for event in yaml.parse(text, Loader=_LOADER):
            depth += isinstance(event, yaml.CollectionStartEvent) - isinstance(event, yaml.CollectionEndEvent)
            if depth > limits.DOCUMENT_DEPTH:
                self._refuse(f"more than {limits.DOCUMENT_DEPTH} levels", 1)

    def plain(self, value: object, depth: int = 0) -> Any:
        """The same data with texts as names, aliases written out, and dates as texts."""
        self.values += 1
        if self.values > _VALUES or depth > limits.DOCUMENT_DEPTH:
            self._refuse(f"more than {_VALUES:,} values, or {limits.DOCUMENT_DEPTH} levels, with its aliases", 1)
        self.characters += len(value) if isinstance(value, str | bytes) else 0
        if self.characters > _CHARACTERS:
            self._refuse(f"more than {_CHARACTERS:,} characters, with its aliases", 1)
        if isinstance(value, Mapping):
            return {self.plain(_name(key)): self.plain(inner, depth + 1) for key, inner in value.items()}
        if isinstance(value, list | tuple | set):
            return [self.plain(inner, depth + 1) for inner in value]
        if isinstance(value, datetime.date):
            return value.isoformat()
        return value.decode(errors="replace") if isinstance(value, bytes) else value

    def _refuse(self, found: str, line: int) -> None:
        raise invalid([Problem(self.file, WHOLE, line, found, InvalidSyntax("an experiment"))])


def _text(value: object) -> str | None:
    if isinstance(value, bool):
        return str(value).lower()
    return str(value) if isinstance(value, str | int | float) else None


def _texts(value: object) -> list[str] | None:
    if isinstance(value, str):
        return [word.strip() for word in value.split(",") if word.strip()]
    found = [_text(item) for item in (value if isinstance(value, list) else [value])]
    return None if None in found else [text for text in found if text]


def _plain(value: object) -> str:
    """A value as it is compared: `"0"` is 0, `"True"` is true."""
    return str(value if number(value) is None else number(value)).lower()


def _each_text(value: Any, change: Callable[[str], str]) -> Any:
    if isinstance(value, Mapping):
        return {name: _each_text(inner, change) for name, inner in value.items()}
    if isinstance(value, list):
        return [_each_text(inner, change) for inner in value]
    return change(value) if isinstance(value, str) else value


def _name(key: object) -> str:
    return key if isinstance(key, str) else json.dumps(key, default=str)


def _inside(node: yaml.Node) -> list[tuple[str | int, yaml.Node]]:
    """The fields or items of a node, each with its name or index."""
    if isinstance(node, yaml.SequenceNode):
        return list(enumerate(node.value))
    pairs = node.value if isinstance(node, yaml.MappingNode) else []
    return [(str(key.value), value) for key, value in pairs]
