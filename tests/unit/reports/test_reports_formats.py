"""Tests of the choice of a report's format."""

import re
from pathlib import Path

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.reports.document import Document
from raftchaos.reports.formats import FORMATS, format_for_path
from raftchaos.reports.writers import render_format

BEGINNINGS = {"html": "<!doctype html>", "json": '{\n  "name": "shop"\n}\n', "junit": "<?xml", "markdown": "# Shop\n"}


def test_the_file_extension_selects_the_format() -> None:
    assert {format_for_path(Path(f"a.b{extension}")) for extension in FORMATS.values()} == set(FORMATS)
    with pytest.raises(UsageError, match=re.escape("unknown report format for 'report.pdf'")):
        format_for_path(Path("report.pdf"))


@pytest.mark.parametrize("form", FORMATS)
def test_every_format_has_its_writer(form: str) -> None:
    text = render_format(
        form,
        build_data=lambda: {"name": "shop"},
        build_document=lambda: Document(subject="Shop", sections=[]),
        build_suites=list,
    )
    assert text.startswith(BEGINNINGS[form])
