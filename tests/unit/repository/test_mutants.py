"""Tests that each mutant of `make mutants` changes existing code and leaves its module valid Python."""

from __future__ import annotations

import ast
import functools
from pathlib import Path

import pytest

from tests.mutants.catalogue import MUTANTS, Mutant
from tests.mutants.switching import switched_off


@functools.cache
def _dump_of_original(source: str) -> str:
    """Return the syntax tree of a module as text. Most modules have several mutants."""
    return ast.dump(ast.parse(source))


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_a_mutant_applies_to_its_module(mutant: Mutant) -> None:
    """A module with a syntax error would fail every test, so the mutant would prove nothing."""
    root = Path(__file__).parents[3]
    assert all((root / "tests" / test.partition("::")[0]).exists() for test in mutant.tests.split())
    source = (root / mutant.file).read_text()
    changed = ast.parse(switched_off(source, mutant))
    assert ast.dump(changed) != _dump_of_original(source)
