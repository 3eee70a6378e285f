"""Tests of the accepted-findings file, and of the experiments that reproduce the findings of a scan."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from raftchaos.cli.files import read_documents
from raftchaos.cli.scan_files import read_accepted, write_accepted, write_experiments
from raftchaos.errors import InvalidDocument, UsageError
from raftchaos.model.api.scan_report import AcceptedFinding
from raftchaos.report.scan.experiments import ApplicationSource, CommandSource, RequestSource, UrlSource
from tests.support.report.scan_results import CART, DUPLICATE_WRITE, FINDINGS, HEALTH, ORDER, RESULT, TIMEOUT

APPLICATION = """\
apiVersion: raftchaos.io/v1
kind: Application
metadata: {name: shop}
spec:
  baseUrl: http://127.0.0.1:8000
  requests: [{name: cart, path: /cart, expect: {body: {contains: total}}}]
"""


def test_updating_the_accepted_findings_keeps_the_earlier_entries_and_their_reasons(tmp_path: Path) -> None:
    file = tmp_path / "accepted.yaml"
    earlier = [AcceptedFinding("isolation:old", "Gone.", "no"), AcceptedFinding(TIMEOUT.fingerprint, reason="1e3")]
    write_accepted(file, replace(RESULT, findings=(TIMEOUT, DUPLICATE_WRITE)), earlier)
    added, *earlier_entries = read_accepted(file)
    assert earlier_entries == earlier
    assert added.fingerprint == DUPLICATE_WRITE.fingerprint
    assert "POST /charges" in added.description


@pytest.mark.parametrize(
    "text",
    [
        "accepted: [",
        "- timeout:redis",
        "accepted: [{reason: x}]",
        "accepted: [{fingerprint: a, reson: x}]",
        "<<<<<<< HEAD",
    ],
)
def test_a_damaged_file_of_accepted_findings_is_an_error_that_names_it(tmp_path: Path, text: str) -> None:
    file = tmp_path / "accepted.yaml"
    file.write_text(text)
    with pytest.raises((UsageError, InvalidDocument), match=r"accepted\.yaml"):
        read_accepted(file)


@pytest.mark.parametrize("kind", ["url", "application", "command"])
def test_the_experiment_of_every_finding_is_valid(tmp_path: Path, kind: str) -> None:
    (tmp_path / "application.yaml").write_text(APPLICATION)
    source: RequestSource = {
        "url": UrlSource("http://127.0.0.1:8000/cart", "POST", body="a literal {{ in a body"),
        "application": ApplicationSource(tmp_path / "application.yaml", "cart"),
        "command": CommandSource(),
    }[kind]
    files = write_experiments(tmp_path / "experiments", RESULT, dict.fromkeys((CART, ORDER, HEALTH), source))
    assert len(read_documents(files)) == len(FINDINGS)


@pytest.mark.parametrize(
    "source",
    [
        UrlSource("http://ada:s3cret@127.0.0.1:8000/cart"),
        UrlSource("http://127.0.0.1:8000/cart?token=s3cret&sig=s3cret&page=2"),
        UrlSource("http://127.0.0.1:8000/cart?password=s3cret"),
        UrlSource("http://127.0.0.1:8000/cart", headers={"Cookie": "session=s3cret"}),
        UrlSource("http://127.0.0.1:8000/cart", "POST", body='{"user": "ada", "password": "s3cret"}'),
        UrlSource("http://127.0.0.1:8000/cart", "POST", body={"apiKey": "s3cret"}),
        UrlSource("http://127.0.0.1:8000/cart", "POST", form={"password": "s3cret"}),
        UrlSource("http://127.0.0.1:8000/cart", "POST", body="<password>s3cret</password>"),
    ],
)
def test_an_experiment_contains_no_secrets(tmp_path: Path, source: UrlSource) -> None:
    (file,) = write_experiments(tmp_path, replace(RESULT, findings=(TIMEOUT,)), {CART: source})
    assert "s3cret" not in file.read_text()
    assert read_documents([file])
