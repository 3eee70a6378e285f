"""A term is defined once: in the glossary, or in italics in a docstring of the one package that uses it."""

import ast
import re
from collections import defaultdict

import pytest

from tests.support.paths import REPOSITORY_ROOT

MAX_DEFINITIONS = 3
"""More than one, because words such as "window" and "stream" have unrelated meanings in different packages."""

_ITALICS = re.compile(r"(?<![\w*])\*([a-z][a-z -]*)\*(?![\w*])")


def defined_terms(docstring: str) -> set[str]:
    """Return the terms in italics, in lower case and without a final "s"."""
    text = " ".join(docstring.lower().split())
    return {term.removesuffix("s") for term in _ITALICS.findall(text)}


@pytest.mark.parametrize(
    ("docstring", "terms"),
    [
        ("*Toxics* hold state. A *toxic* is *one-shot*.", {"toxic", "one-shot"}),
        ("The *undo\njournal* is a file.", {"undo journal"}),
        ("**Bold** text, 2 * n * m, and `past-*` files.", set()),
    ],
)
def test_italics_mark_a_definition(docstring: str, terms: set[str]) -> None:
    assert defined_terms(docstring) == terms


def test_no_term_is_defined_in_many_modules() -> None:
    modules_by_term: defaultdict[str, list[str]] = defaultdict(list)
    for folder in ("raftchaos", "cli"):
        for file in sorted((REPOSITORY_ROOT / folder).rglob("*.py")):
            docstring = ast.get_docstring(ast.parse(file.read_bytes())) or ""
            for term in defined_terms(docstring):
                modules_by_term[term].append(file.relative_to(REPOSITORY_ROOT).as_posix())

    repeated = {term: modules for term, modules in modules_by_term.items() if len(modules) > MAX_DEFINITIONS}
    assert modules_by_term
    assert repeated == {}, "Define each of these once, in raftchaos/GLOSSARY.md or in its package's docstring."
