"""Locate a mechanism in the source by the names that it mentions, and replace it."""

import ast

from tests.mutants.catalogue import Mutant


def switched_off(source: str, mutant: Mutant) -> str:
    """Return the module's source with the mutation applied.

    Raises:
        LookupError: The source does not contain the mechanism.
    """
    scope: ast.AST = ast.parse(source)
    for name in filter(None, mutant.function.partition(":")[2].split(".")):
        scope = next(node for node in ast.walk(scope) if getattr(node, "name", None) == name)
    words = set(mutant.part.split())
    replacement = mutant.becomes
    target = _smallest(scope, words, statement=not _is_expression(replacement)) if words else scope
    if target is None:
        raise LookupError(f"{mutant.name}: found nothing in {mutant.function} that mentions {mutant.part}")
    first, last = (target, target) if words else (target.body[0], target.body[-1])
    lines = source.encode().splitlines(keepends=True)
    start = sum(map(len, lines[: first.lineno - 1])) + first.col_offset
    end = sum(map(len, lines[: last.end_lineno - 1])) + last.end_col_offset
    return (source.encode()[:start] + replacement.encode() + source.encode()[end:]).decode()


def _smallest(node: ast.AST, words: set[str], *, statement: bool) -> ast.AST | None:
    """Return the innermost statement or condition that mentions all of `words`."""
    for child in ast.iter_child_nodes(node):
        mentioned = {
            value
            for descendant in ast.walk(child)
            for _, value in ast.iter_fields(descendant)
            if isinstance(value, str)
        }
        if not words <= mentioned:
            continue
        if inner := _smallest(child, words, statement=statement):
            return inner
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
