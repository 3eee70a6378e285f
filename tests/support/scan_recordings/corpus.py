"""The committed scan recordings. Beside each `NAME.scan.xz`, the file `NAME.txt` lists its expected judgments."""

import contextlib
import functools
from pathlib import Path

from raftchaos.scan.recording.entries import Entry
from raftchaos.scan.recording.files import Recorder, read_recording
from tests.support.paths import REPOSITORY_ROOT
from tests.support.scan_recordings.judgments import judge_recording
from tests.support.scan_recordings.listing import list_judgments
from tests.support.scan_recordings.screening import screen

FOLDER = REPOSITORY_ROOT / "tests/data/scan-recordings"
SUFFIX = ".scan.xz"
PLANTED_CHECKS = {
    "shops/python-weak": ("timeout", "recovery", "isolation"),
    "lasting-damage/leaked_connection-weak": ("leak",),
    "lasting-damage/listen-weak": ("background",),
    "lasting-damage/receipt-weak": ("recovery",),
    "lasting-damage/reindex-weak": ("recovery",),
    "lasting-damage/redis_write-weak": ("failover",),
    "deployments/counter-gives-up-weak": ("startup",),
    "deployments/never-ends-weak": ("shutdown",),
    "samples/failed-lookup-weak": ("fail_open",),
}
"""For a sample, the checks of crashes, hangs and refusals that fail because of its own code, and not of a library."""
_RENEWAL_PREFIX = "# To renew this recording: "
_BEST_COMPRESSION = 9


def names() -> list[str]:
    """Return the names of the recordings, such as `shops/python-weak`."""
    return sorted(str(file.relative_to(FOLDER)).removesuffix(SUFFIX) for file in FOLDER.rglob(f"*{SUFFIX}"))


def recording_file(name: str) -> Path:
    return FOLDER / f"{name}{SUFFIX}"


def read(name: str) -> tuple[Entry, ...]:
    """Return the entries of a recording."""
    return tuple(read_recording(recording_file(name)))


load = functools.cache(read)
"""The same, but each recording is read only once. Mutation tests judge it many times."""


def judge(name: str) -> str:
    """Return the listing of what the present checks conclude from a recording."""
    return list_judgments(judge_recording(load(name)))


def expected(name: str) -> str:
    """Return the committed listing of a recording."""
    return _listing_file(name).read_text(encoding="utf-8").partition("\n\n")[2]


def accept(name: str, listing: str) -> None:
    """Make a listing the expected one."""
    file = _listing_file(name)
    heading = file.read_text(encoding="utf-8").partition("\n\n")[0]
    file.write_text(f"{heading}\n\n{listing}", encoding="utf-8")


def add(name: str, source: Path, renewal_command: str) -> None:
    """Store the part of a recording that may be published, together with its judgments."""
    entries = screen(read_recording(source), PLANTED_CHECKS.get(name, ()))
    file = recording_file(name)
    file.parent.mkdir(parents=True, exist_ok=True)
    with contextlib.closing(Recorder(file, preset=_BEST_COMPRESSION)) as recorder:
        for entry in entries:
            recorder.add(*entry)
    load.cache_clear()
    _listing_file(name).write_text(f"{_RENEWAL_PREFIX}{renewal_command}\n\n{judge(name)}", encoding="utf-8")


def _listing_file(name: str) -> Path:
    return FOLDER / f"{name}.txt"
