"""Tests that the mutants of `tests/mutants` change what they are meant to, and leave valid code."""

import ast
import functools
from pathlib import Path

import pytest

from tests.mutants.catalogue import MUTANTS, Mutant
from tests.mutants.rules import Switch, instrument
from tests.mutants.switching import switched_off


@functools.cache
def _parse_original(source: str) -> ast.Module:
    """Return the syntax tree of a module. Most modules have several mutants."""
    return ast.parse(source)


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_a_mutant_applies_to_its_module(mutant: Mutant) -> None:
    """A module with a syntax error would fail every test, so the mutant would prove nothing."""
    root = Path(__file__).parents[3]
    assert all((root / "tests" / test.partition("::")[0]).exists() for test in mutant.tests.split())
    source = (root / mutant.file).read_text()
    changed = ast.parse(switched_off(source, mutant))
    assert not ast.compare(changed, _parse_original(source))


RULES = """
import re
WORDS: Final = frozenset({*("log",), "audit"})
COLUMN = re.compile(r"(?:last_)?(seen|used)|[|(]\\|", re.IGNORECASE)
LIMITS = (1, 2)

class Table:
    @property
    def is_log(self) -> bool:
        return "log" in WORDS

def observe():
    return Table().is_log, bool(COLUMN.fullmatch("SEEN")), "EVALSHA".startswith(("EVAL", "FCALL"))
"""


def test_each_predicate_and_each_word_of_a_rule_has_its_mutants() -> None:
    trees, mutants = instrument({"m": RULES})
    switch = Switch()
    module = {"__switch__": switch, "Final": None}
    exec(compile(trees["m"], "m.py", "exec"), module)
    observations = {}
    for mutant in mutants:
        switch.active = mutant
        observations[mutant.name] = module["observe"]()
    assert observations == {
        "m.COLUMN-empty": (True, False, True),
        "m.COLUMN-without-(?:last_)?(seen|used)": (True, False, True),
        "m.COLUMN-without-seen": (True, False, True),
        "m.COLUMN-without-used": (True, True, True),
        r"m.COLUMN-without-[|(]\|": (True, True, True),
        "m.Table.is_log-True": (True, True, True),
        "m.Table.is_log-False": (False, True, True),
        "m.WORDS-empty": (False, True, True),
        "m.WORDS-without-log": (False, True, True),
        "m.WORDS-without-audit": (True, True, True),
        "m.observe.words1-empty": (True, True, False),
        "m.observe.words1-without-EVAL": (True, True, False),
        "m.observe.words1-without-FCALL": (True, True, True),
    }
