"""Tests that the files that are generated from the product are up to date."""

from __future__ import annotations

import pytest

from docs.pages.__main__ import ROOT, generated
from raftchaos.faults.spec.registry import FAULTS

GENERATED = generated()


@pytest.mark.parametrize("path", GENERATED)
def test_a_generated_file_is_up_to_date(path: str) -> None:
    assert (ROOT / path).read_text() == GENERATED[path], "run: make pages"


def test_every_fault_is_documented_with_every_parameter() -> None:
    for fault in FAULTS.values():
        section = GENERATED["docs/reference/faults.md"].partition(f"\n## {fault.type}\n")[2].partition("\n## ")[0]
        assert fault.kind in section
        for name in set(fault.parameters.field_names()) - {"pulse", "every"}:
            assert f"| {name} |" in section
