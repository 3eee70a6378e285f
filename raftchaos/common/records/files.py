"""Files that each hold one record (a typed msgspec value), with a format version and a checksum."""

import shlex
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import msgspec

from raftchaos.common.errors import DiskFull, HostEnvironmentError, UnsupportedFormat
from raftchaos.common.hints import RunCommand
from raftchaos.common.records.formats import DATA_DIRECTORY, DATA_DIRECTORY_FILES, MAX_HEADER_BYTES, Format
from raftchaos.common.records.record import unpack
from raftchaos.common.system.files import corruption_error, read_regular_file, replace_from_reserve, write_atomically

IDENTITY_FILE: Final = "identity.msgpack"
ROLLBACK_FOLDER: Final = "rolling-back"
"""The folder with the files that a rollback has yet to move into place. The identity file is the last of them."""
_HEADERS_BEFORE_0_4_0: Final = tuple(replace(DATA_DIRECTORY, version=version).header for version in (13, 14, 15))
"""The first lines of the identity files of 0.1.0, 0.2.0 and 0.3.0."""


def write_record(path: Path, file_format: Format, value: Any, *, reserve: Path | None = None) -> None:
    """Atomically replace the file's content with `value`, which may consist of records and built-in types.

    Args:
        reserve: A file whose space is used up if the disk is full.

    Raises:
        DiskFull: If there is no space, and no usable reserve.
        HostEnvironmentError: If the file cannot be written for another reason.
    """
    data = file_format.seal(msgspec.msgpack.encode(value))
    try:
        write_atomically(path, data)
    except DiskFull as disk_full:
        if reserve is None:
            raise
        try:
            replace_from_reserve(path, data, reserve)
        except OSError as error:
            raise disk_full from error


def read_record[T](path: Path, file_format: Format, value_type: type[T]) -> T | None:
    """Return the value that `write_record` wrote, or None if the file does not exist.

    Raises:
        UnsupportedFormat: If the file has another version of the format.
        DataCorrupt: If the file is damaged, has a different format, or does not hold a valid `value_type`.
        HostEnvironmentError: If the file cannot be read.
    """
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise HostEnvironmentError(f"cannot read {path}: {error.strerror}") from error
    try:
        return unpack(file_format.unseal(data, path), value_type)
    except ValueError as error:
        raise corruption_error(path, str(error)) from error


def needs_conversion(data_dir: Path) -> bool:
    """Return whether a release before 0.4.0 wrote a data directory; see `raftchaos.peer.recovery.earlier_release`."""
    try:
        return read_regular_file(data_dir / IDENTITY_FILE, MAX_HEADER_BYTES).startswith(_HEADERS_BEFORE_0_4_0)
    except OSError:
        return False


def check_format_versions(data_dir: Path) -> None:
    """Raise `UnsupportedFormat` if a file in the data directory has a version that this build of raftchaos cannot read.

    No file is changed. Damaged or unreadable files are ignored here, because only the code that uses a file knows
    whether raftchaos can run without that file.
    """
    if (data_dir / ROLLBACK_FOLDER / IDENTITY_FILE).exists():
        raise UnsupportedFormat(
            f"a rollback of the data directory {data_dir} was interrupted",
            hint=RunCommand("complete it", f"raftchaos rollback --data-dir {shlex.quote(str(data_dir))}"),
        )
    if needs_conversion(data_dir):
        raise UnsupportedFormat(
            f"a release before 0.4.0 wrote the data directory {data_dir}, which has to be converted first",
            hint=RunCommand(
                "stop its peer, and start it with this release, which converts the directory or says how to",
                f"raftchaos peer --data-dir {shlex.quote(str(data_dir))}",
            ),
        )
    for pattern, file_format in DATA_DIRECTORY_FILES.items():
        for path in sorted(data_dir.glob(pattern)):
            try:
                header = read_regular_file(path, MAX_HEADER_BYTES)
            except OSError:
                continue
            file_format.check_version(header, path)
