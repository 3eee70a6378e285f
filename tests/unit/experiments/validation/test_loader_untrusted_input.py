"""Tests that errors reveal no content of unrelated files, and that addresses cannot carry a protocol's delimiters."""

from pathlib import Path

import pytest

from raftchaos.common.errors import InvalidDocument, RaftchaosError
from raftchaos.common.network.address import is_host
from raftchaos.experiments.validation.loader import load_documents
from raftchaos.node.config import read_config


@pytest.mark.parametrize(
    "content",
    [
        "https://bot:canary@git.example",
        "TOKEN=canary\nOTHER=1",
        "4711",
        "password: *canary",
        "password: !canary x",
        "canary: 1\ncanary: 2",
        "4711: x",
        "- canary",
        "kind: Application\n---\ncanary",
    ],
)
def test_an_error_quotes_nothing_from_a_file_that_is_no_document(content: str) -> None:
    with pytest.raises(InvalidDocument) as raised:
        load_documents(content, "linked.yaml")
    report = f"{raised.value} {raised.value.details}"
    assert "canary" not in report
    assert "4711" not in report


@pytest.mark.parametrize("content", ["canary: x", "TOKEN=canary: x", "canary", "- canary", "a: *canary"])
def test_an_error_quotes_nothing_from_an_unrelated_file_of_settings(content: str, tmp_path: Path) -> None:
    file = tmp_path / "linked.yaml"
    file.write_text(content)
    with pytest.raises(RaftchaosError) as raised:
        read_config(file)
    assert "canary" not in f"{raised.value} {raised.value.details}"


def test_the_zone_of_an_address_is_only_a_name() -> None:
    assert is_host("fe80::1%eth0")
    assert not is_host("fe80::1%a\r\nb")
