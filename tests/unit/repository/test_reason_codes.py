"""Tests that the product names a reason by its type, so that no copy of its code can become outdated."""

import ast
import importlib
import pkgutil
from pathlib import Path
from typing import get_args

import raftchaos
from raftchaos.common.schema.reason import BaseReason, code_of
from raftchaos.experiments import reasons
from raftchaos.experiments.reasons.observations import MetricsIncomplete
from raftchaos.verdicts.evaluation.metric_history import DiscontinuityCause

PACKAGE = Path(raftchaos.__file__).parent


def reason_codes() -> set[str]:
    for module in pkgutil.iter_modules(reasons.__path__):
        importlib.import_module(f"{reasons.__name__}.{module.name}")
    return {code_of(reason_type) for reason_type in BaseReason.__subclasses__()}


def copied_codes(source: str, codes: set[str]) -> list[str]:
    """Return the string literals that equal a code. A member of an enumeration declares a word of its own."""
    tree = ast.parse(source)
    members = {
        statement.value
        for node in ast.walk(tree)
        if isinstance(node, ast.ClassDef) and "StrEnum" in map(ast.unparse, node.bases)
        for statement in node.body
        if isinstance(statement, ast.Assign)
    }
    literals = [node for node in ast.walk(tree) if isinstance(node, ast.Constant) and node not in members]
    return [literal.value for literal in literals if literal.value in codes]


def test_no_module_has_the_code_of_a_reason_as_a_string() -> None:
    codes = reason_codes()
    copies = {}
    for path in PACKAGE.rglob("*.py", recurse_symlinks=True):
        source = path.read_text()
        suspects = {code for code in codes if f'"{code}"' in source}
        if MetricsIncomplete.__name__ in source:  # One of its stored causes is spelled like the code of `TargetLost`.
            suspects -= set(get_args(DiscontinuityCause))
        if suspects and (copied := copied_codes(source, suspects)):
            copies[str(path.relative_to(PACKAGE))] = copied
    assert copies == {}, "use `ReasonView.is_of`, `ReasonView.stands_for` or `code_of` with the reason's type"


def test_a_copy_is_found_and_the_member_of_an_enumeration_is_not() -> None:
    source = 'class Finding(StrEnum):\n    LATE = "recoveredLate"\nbroken = reason.code == "notRecovered"'
    assert copied_codes(source, reason_codes()) == ["notRecovered"]
