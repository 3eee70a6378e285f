"""Tests of hiding known values in text and records."""

import pytest

from raftchaos.common.concealment import Concealer
from raftchaos.common.hints import RunCommand
from raftchaos.measurements.probe_failures import MeasurementTimeout, TextNotFound

URL = "https://me:pa55word@chat.example/services/Zq8pLk2v?key=Xw9RtB4n"


@pytest.mark.parametrize(
    ("text", "concealed"),
    [
        (f"cannot reach {URL}.", "cannot reach ***."),
        ("Cannot GET /services/Zq8pLk2v", "Cannot GET ***"),
        ("%2Fservices%2FZq8pLk2v key=Xw9RtB4n pa55word", "*** *** ***"),
        ("GET /services/Zq8p…", "GET ***…"),
        ("a long…Lk2v was not found", "a long…*** was not found"),
        ("something else…", "something else…"),
    ],
)
def test_a_value_is_hidden_in_parts_spellings_and_excerpts(text, concealed):
    assert Concealer.masking([URL]).conceal(text) == concealed


def test_records_keep_their_type_their_choices_and_their_identifiers():
    concealer = Concealer.masking(["file"], names={"file-server"})
    timeout = MeasurementTimeout(1.0, "file")
    data = {"file": [timeout, TextNotFound("file", "a file"), RunCommand("to go on", "cat file"), "file-server"]}
    assert concealer.conceal(data) == {
        "file": [timeout, TextNotFound("***", "a ***"), RunCommand("to go on", "cat ***"), "file-server"]
    }
