"""Writes and reads the file of a scan recording.

The file is compressed with xz. Its first line names the format and its version, and each further line is an entry in
JSON. So `xzcat` shows all that it contains.
"""

import functools
import logging
import lzma
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import msgspec

from raftchaos.common.errors import UsageError
from raftchaos.common.records.formats import MAX_HEADER_BYTES, Format
from raftchaos.scan.recording.encoding import Encoder, decode
from raftchaos.scan.recording.entries import ENTRY_TYPES, Entry, Occasion

log = logging.getLogger(__name__)

FORMAT: Final = Format("scan-recording", 1, "record the scan again")
"""Raise the version if stored data changes its meaning. A removed field, or a new one with a default, does not."""
_FAST_PRESET: Final = 1
"""Compression shares the event loop with the trials. This level of xz needs 9 MB of memory."""
_RECENT_VALUES: Final = 64
"""Most histories are stored twice in short order: when they are added to the knowledge, and when they are judged."""
_MAX_LINE_BYTES: Final = 64 * 2**20
"""A recording may be untrusted, and a small file can expand to any size. Real entries are far shorter."""
_TYPE_NAMES: Final = {value_type: name for name, value_type in ENTRY_TYPES.items()}


class _Line(msgspec.Struct, omit_defaults=True):
    type: str
    value: msgspec.Raw
    occasion: Occasion | None = None


class Recorder:
    """Writes each entry of a recording as it occurs, and keeps none in memory. Call `close` to complete the file.

    If writing fails, it logs a warning and records no more, because the scan's findings matter more.

    Args:
        secrets: The texts that must not be stored.
        preset: The level of compression, from 0 to 9.

    Raises:
        UsageError: The file cannot be created.
    """

    def __init__(self, file: Path, secrets: Iterable[str] = (), preset: int = _FAST_PRESET) -> None:
        self._file = file
        self._encoder = Encoder(list(secrets))
        self._has_failed = False
        try:
            self._stream = lzma.LZMAFile(file, "w", preset=preset)  # noqa: SIM115 - `close` closes it.
            self._stream.write(FORMAT.header)
        except OSError as error:
            raise UsageError(f"{file} cannot be written: {error.strerror}", hint="name another file") from None

    def add(self, value: Any, occasion: Occasion | None = None) -> None:
        """Append an `Entry`."""
        if self._has_failed:
            return
        encoded = msgspec.Raw(msgspec.json.encode(self._encoder.encode(value)))
        try:
            self._stream.write(msgspec.json.encode(_Line(_TYPE_NAMES[type(value)], encoded, occasion)) + b"\n")
        except OSError as error:
            self._fail(error)

    def close(self) -> None:
        """Complete the file."""
        try:
            self._stream.close()
        except OSError as error:
            self._fail(error)

    def _fail(self, error: OSError) -> None:
        if not self._has_failed:
            log.warning("The recording %s is incomplete: %s", self._file, error.strerror)
        self._has_failed = True


def read_recording(file: Path) -> Iterator[Entry]:
    """Yield the entries of a recording.

    Raises:
        UnsupportedFormat: The file has another version.
        ValueError: The file is damaged, or ends early, as after a killed scan. The entries until then are valid.
        OSError: The file cannot be read.
    """
    decode_value = functools.lru_cache(_RECENT_VALUES)(_decode_value)
    with lzma.open(file) as stream:
        try:
            header = stream.readline(MAX_HEADER_BYTES)
            FORMAT.check_version(header, file)
            if header != FORMAT.header:
                raise ValueError(f"found {header!r} at its start, expected {FORMAT.header!r}")
            while text := stream.readline(_MAX_LINE_BYTES + 1):
                if len(text) > _MAX_LINE_BYTES:
                    raise ValueError(f"found an entry of more than {_MAX_LINE_BYTES} bytes")
                line = msgspec.json.decode(text, type=_Line)
                yield Entry(decode_value(line.type, bytes(line.value)), line.occasion)
        except (EOFError, lzma.LZMAError, ValueError) as error:
            raise ValueError(f"{file} is not a complete scan recording: {error}") from None


def _decode_value(type_name: str, text: bytes) -> Any:
    if type_name not in ENTRY_TYPES:
        raise ValueError(f"found an entry of the unknown type {type_name!r}")
    return decode(msgspec.json.decode(text), ENTRY_TYPES[type_name])
