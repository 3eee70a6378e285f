"""The committed scan recordings: the checks judge them as expected, they cover each check, and may be published."""

from __future__ import annotations

import difflib
import lzma
import re

import pytest

from tests.support.scan_recordings import corpus
from tests.support.scan_recordings.judgments import judge_recording
from tests.support.scan_recordings.listing import list_judgments
from tests.support.scan_recordings.screening import publishable

MAX_CORPUS_BYTES = 10_000_000
MIN_APPLICATIONS = 8
LOCAL_PATH = re.compile(rb"/(home|root|tmp|usr|var|work|Users)/")


@pytest.mark.parametrize("name", corpus.names())
def test_a_recording_is_publishable_and_judged_as_expected(name: str, pytestconfig: pytest.Config) -> None:
    entries = corpus.read(name)

    scan = judge_recording(entries)

    assert len(publishable(entries, scan, corpus.PLANTED_CHECKS.get(name, ()))) == len(entries)
    assert not LOCAL_PATH.search(lzma.decompress(corpus.recording_file(name).read_bytes()))
    listing = list_judgments(scan)
    if pytestconfig.getoption("accept_judgments"):
        corpus.accept(name, listing)
    lines = (corpus.expected(name).splitlines(), listing.splitlines())
    if difference := "\n".join(difflib.unified_diff(*lines, "expected", "judged now", n=0, lineterm="")):
        pytest.fail(f"{difference}\n\nIf this is intended, run the test with --accept-judgments.", pytrace=False)
