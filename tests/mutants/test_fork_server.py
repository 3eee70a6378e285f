"""Tests that a mutant counts as caught only if it is the reason why a test fails."""

from pathlib import Path

import pytest

from tests.mutants.fork_server import fork_server
from tests.mutants.rules import RuleMutant

TESTS = """
from pathlib import Path
from raftchaos.scan.history.classifier import is_query

def test_search():
    assert is_query("POST /search")
    assert not Path(__file__).with_name("broken").exists()
"""


def test_only_a_failure_that_needs_the_mutant_catches_it(tmp_path: Path) -> None:
    tests = tmp_path / "test_queries.py"
    tests.write_text(TESTS)
    harmful = RuleMutant("history.classifier.is_query", "False", False)
    harmless = RuleMutant("history.classifier._QUERY_WORDS", "without-list", r"\bsearch\b")
    with fork_server([str(tests)], tmp_path) as catching_test:
        assert catching_test(harmful).endswith("::test_search")
        assert catching_test(harmless) is None

        (tmp_path / "broken").touch()
        with pytest.raises(AssertionError, match="test_search fails even without a mutant"):
            catching_test(harmless)
