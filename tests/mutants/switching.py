"""Finds a mechanism in the source by its names, and puts something else in its place."""

from __future__ import annotations

import ast

from tests.mutants.catalogue import Mutant


def switched_off(source: str, mutant: Mutant) -> str:
    """The source of its module without the mechanism. Raises LookupError if that is not there."""
    scope: ast.AST = ast.parse(source)
    for name in filter(None, mutant.function.partition(":")[2].split(".")):
        scope = next(node for node in ast.walk(scope) if getattr(node, "name", None) == name)
    words = set(mutant.part.split())
    becomes = mutant.becomes
    found = _smallest(scope, words, statement=not _is_expression(becomes)) if words else scope
    if found is None:
        raise LookupError(f"{mutant.name}: found nothing in {mutant.function} that mentions {mutant.part}")
    first, last = (found, found) if words else (found.body[0], found.body[-1])
    lines = source.encode().splitlines(keepends=True)
    before = sum(map(len, lines[: first.lineno - 1])) + first.col_offset
    after = sum(map(len, lines[: last.end_lineno - 1])) + last.end_col_offset
    return (source.encode()[:before] + becomes.encode() + source.encode()[after:]).decode()


def _smallest(node: ast.AST, words: set[str], *, statement: bool) -> ast.AST | None:
    for child in ast.iter_child_nodes(node):
        mentioned = {value for each in ast.walk(child) for _, value in ast.iter_fields(each) if isinstance(value, str)}
        if not words <= mentioned:
            continue
        if found := _smallest(child, words, statement=statement):
            return found
        conditions = [getattr(node, "test", None), *getattr(node, "ifs", ())]
        if isinstance(child, ast.stmt) if statement else isinstance(node, ast.BoolOp) or child in conditions:
            return child
    return None


def _is_expression(text: str) -> bool:
    try:
        ast.parse(text, mode="eval")
    except SyntaxError:
        return False
    return True
