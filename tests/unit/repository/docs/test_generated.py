"""Tests that the files that are generated from the product are up to date."""

import re

import pytest

from docs.pages.__main__ import ROOT, generated
from raftchaos.faults.spec.registry import FAULTS
from tests.support.doc_pages import page_section

GENERATED = generated()


@pytest.mark.parametrize("path", GENERATED)
def test_a_generated_file_is_up_to_date(path: str) -> None:
    assert (ROOT / path).read_text() == GENERATED[path], "run: make pages"


def faults_section(title: str) -> str:
    return page_section(GENERATED["docs/reference/faults.md"], title)


def test_every_fault_is_documented_with_every_parameter() -> None:
    for fault in FAULTS.values():
        section = faults_section(fault.type)
        assert fault.kind in section
        described_names = set(re.findall(r"^\| (\w+) \|", section, re.MULTILINE))
        for family, names in re.findall(r"^- has these \[(.*?)\].*?: (.*)", section, re.MULTILINE):
            for name in re.findall(r"`(\w+)`", names):
                assert f"| {name} |" in faults_section(family.capitalize())
                described_names.add(name)
        assert set(fault.parameters.field_names()) - {"pulse", "every"} <= described_names
