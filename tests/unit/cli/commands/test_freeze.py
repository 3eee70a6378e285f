"""Tests of the options of `raftchaos freeze`."""

import pytest

from raftchaos.cli.commands import freeze


@pytest.mark.parametrize(
    ("text", "end"), [("2028-01-03", "2028-01-03T23:59:59"), ("2028-01-03T00:00", "2028-01-03T00:00:00")]
)
def test_a_freeze_to_a_date_includes_that_day(text: str, end: str) -> None:
    with freeze.add.make_context("add", ["--to", text]) as context:
        assert context.params["end"].isoformat() == end
