"""Reads the local files to which an OpenAPI document refers with `$ref`. A URL is never loaded.

Each file is read once, however the files refer to each other. Its references are then rewritten as if they stood in the
main document, so that a part means the same wherever it is used.
"""

import logging
import os
from collections import deque
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, unquote

from raftchaos.common.errors import UsageError
from raftchaos.common.schema.syntax import TextSyntaxError
from raftchaos.scan.inputs.openapi.document import MAX_DOCUMENT_BYTES, Document, is_remote, parse_content
from raftchaos.scan.inputs.openapi.loader import decode, load

log = logging.getLogger(__name__)

MAX_FILES: Final = 10_000
"""The number of files that a document may name. Large APIs have one for each operation and each schema."""
_DATA_SUFFIXES: Final = (".json", ".yaml", ".yml")
"""The files that are read. A document may also refer to texts and samples of code, or to a file with credentials."""


def read_document(file: Path, path_values: Mapping[str, str] | None = None) -> Document:
    """Return the document in a file, with all that it refers to. A part that cannot be read stays a broken reference.

    Raises:
        UsageError: The file cannot be read or is no OpenAPI document, or the files together exceed a limit.
    """
    try:
        content = _read_bytes(file)
    except OSError as error:
        raise UsageError(f"{file} cannot be read: {error.strerror}") from None
    main_content = parse_content(content, str(file))
    return Document(main_content, _ReferencedFiles(file, len(content)).read_all(main_content), path_values)


def _read_bytes(file: Path) -> bytes:
    with file.open("rb") as stream:
        return stream.read(MAX_DOCUMENT_BYTES + 1)


class _ReferencedFiles:
    """The files of one document. The *name* of each is its path from the main file's folder, quoted as in a URL."""

    def __init__(self, main_file: Path, main_size: int) -> None:
        self._main_file = main_file
        self._main_path = os.path.abspath(main_file)
        self._size = main_size
        self._names = {self._main_path: ""}
        """The name of each file that has been referred to, by its absolute path."""
        self._unread: deque[str] = deque()

    def read_all(self, main_content: object) -> dict[str, Any]:
        """Return the content of each file that can be read, by its name. All references are rewritten in place."""
        self._rewrite_references(main_content, self._main_path)
        contents = {}
        while self._unread:
            path = self._unread.popleft()
            if (content := self._read(path)) is not None:
                self._rewrite_references(content, path)
                contents[self._names[path]] = content
        return contents

    def _read(self, path: str) -> Any:
        if not (path.lower().endswith(_DATA_SUFFIXES) and os.path.isfile(path)):  # A pipe might never end.
            return None
        try:
            if os.path.getsize(path) == 0:  # So might a file in /proc, to which a link can lead.
                return None
            data = _read_bytes(Path(path))
            self._add_size(len(data))
            content = load(decode(data), path)
        except OSError as error:
            problem = f"{path} cannot be read: {error.strerror}"
        except TextSyntaxError as error:
            problem = f"{path}:{error.line}: {error}"
        else:
            # With aliases, a small file can have far more values than bytes.
            self._add_size(max(0, sum(1 for _ in _values_in(content)) - len(data)))
            return content
        log.warning("%s", problem)
        return None

    def _add_size(self, size: int) -> None:
        self._size += size
        if self._size > MAX_DOCUMENT_BYTES:
            raise UsageError(f"{self._main_file} and its files have more than {MAX_DOCUMENT_BYTES:,} bytes")

    def _rewrite_references(self, content: object, path: str) -> None:
        for value in _values_in(content):
            reference = value.get("$ref") if isinstance(value, dict) else None
            if isinstance(reference, str) and not is_remote(reference):
                location, separator, pointer = reference.partition("#")
                target = os.path.normpath(os.path.join(os.path.dirname(path), unquote(location))) if location else path
                value["$ref"] = self._name_of(target) + separator + pointer

    def _name_of(self, path: str) -> str:
        """Return the name of a file, and see to it that the file is read."""
        if path not in self._names:
            if len(self._names) > MAX_FILES:
                raise UsageError(f"{self._main_file} refers to more than {MAX_FILES:,} files")
            self._names[path] = quote(os.path.relpath(path, os.path.dirname(self._main_path)), errors="replace")
            self._unread.append(path)
        return self._names[path]


def _values_in(content: object) -> Iterator[Any]:
    """Yield some plain data, and all values within it."""
    pending = [content]
    while pending:
        value = pending.pop()
        yield value
        if isinstance(value, dict | list):
            pending.extend(value.values() if isinstance(value, dict) else value)
