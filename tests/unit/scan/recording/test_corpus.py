"""The committed scan recordings: the checks judge them as expected, they cover each check, and may be published."""

from __future__ import annotations

import difflib
import lzma
import re

import pytest

from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import built_in_checks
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


def test_each_check_of_requests_has_a_finding_in_a_sample_and_passes_its_repair() -> None:
    covered = set()
    for name in corpus.names():
        if name.endswith("-repaired"):
            weak = judge_recording(corpus.read(name.removesuffix("-repaired") + "-weak"))
            repaired = judge_recording(corpus.read(name))
            assert not repaired.findings(), name
            fingerprints = {finding.fingerprint for finding in weak.findings()}
            failed_checks = {each.check.name for each in weak.weaknesses() if each.fingerprint in fingerprints}
            covered |= failed_checks & {each.check.name for each in repaired.results() if each.judgment is None}

    assert {check.name for check in built_in_checks() if isinstance(check, Check)} - covered == set()


def test_the_corpus_has_enough_real_applications_and_is_small() -> None:
    groups_and_names = (name.split("/") for name in corpus.names())
    applications = {name.split("-")[0] for group, name in groups_and_names if group in ("applications", "repetitions")}

    assert len(applications) >= MIN_APPLICATIONS
    assert sum(file.stat().st_size for file in corpus.FOLDER.rglob("*")) <= MAX_CORPUS_BYTES
