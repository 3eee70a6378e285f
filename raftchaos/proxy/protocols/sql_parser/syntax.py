"""Parses the shape of a statement with sqlglot, within limits that keep the proxy responsive.

The limits count characters, tokens and nodes instead of seconds, so that the result does not depend on the load.
"""

import itertools
import logging
import re
from collections.abc import Sequence
from typing import Final

from sqlglot import Token, TokenType, exp
from sqlglot.dialects.mysql import MySQL
from sqlglot.dialects.postgres import Postgres

from raftchaos.proxy.protocols.sql_parser.functions import is_built_in

log = logging.getLogger(__name__)
logging.getLogger("sqlglot").disabled = True  # Its warnings quote the statement.

MAX_SHAPE_LENGTH: Final = 64 * 1024
"""The number of characters that are parsed for one query. A SELECT of 1,500 columns is shorter."""
UNKNOWN_FUNCTION: Final = "unknown_function"
"""The key in the `meta` of a node that calls a function which is not built in."""
_MAX_TOKENS: Final = 12_000  # They take about 0.15 s, for which other connections wait.
_MAX_DEPTH: Final = 24  # sqlglot needs about 25 of Python's 1,000 stack frames for each parenthesis.
_MAX_TREE_HEIGHT: Final = 600
_MAX_NESTED_OPERATIONS: Final = 80
"""The analysis visits an operand again for each operation around it. AND, OR and UNION count only for the height."""
_MAX_JOINS_WITHOUT_CONDITION: Final = 4  # ORMs write none, and hand-written queries few.
_OPEN_JOIN_CHANGES: Final = {
    TokenType.JOIN: 1,
    TokenType.STRAIGHT_JOIN: 1,
    **dict.fromkeys((TokenType.ON, TokenType.USING, TokenType.CROSS, TokenType.NATURAL), -1),
}
_NODES_PER_TOKEN: Final = 8
"""A tree has fewer nodes than tokens, but the parser backtracks, and the nodes that it discards count too."""
_DEPTH_CHANGES: Final = {
    **dict.fromkeys((TokenType.L_PAREN, TokenType.L_BRACKET), 1),
    **dict.fromkeys((TokenType.R_PAREN, TokenType.R_BRACKET), -1),
}
_DIALECTS: Final = {False: Postgres(), True: MySQL()}
_UNSUPPORTED_MODIFIERS: Final = re.compile(
    r"\A(?P<verb>insert|replace)(?:\s+(?:low_priority|high_priority|delayed)\b)?"
    r"|\A(?P<other_verb>update|delete)(?:\s+(?:low_priority|quick|ignore)\b)+"
    r"|\boverriding\s+(?:system|user)\s+value\b"
    r"|\A(?P<copy>copy\b.*?\bfrom\s+stdin)\b.*",
    re.IGNORECASE | re.DOTALL,
)
"""Words that sqlglot does not accept, and that change no fact. It also lacks REPLACE, whose syntax is INSERT's.

sqlglot 30.44 takes the modifiers of MySQL's UPDATE and DELETE for tables, without an error or a warning: it reports
that `UPDATE LOW_PRIORITY orders` changes the table LOW_PRIORITY.
"""


def parse_shape(shape: str, *, mysql: bool) -> exp.Expr | None:
    """Return the syntax tree of one statement, or None if it exceeds a limit or is not understood."""
    text = _UNSUPPORTED_MODIFIERS.sub(
        lambda match: "insert" if match["verb"] else match["other_verb"] or match["copy"] or "", shape
    )
    dialect = _DIALECTS[mysql]
    try:
        tokens = dialect.tokenize(text)
        depths = itertools.accumulate(_DEPTH_CHANGES.get(token.token_type, 0) for token in tokens)
        if len(tokens) > _MAX_TOKENS or max(depths, default=0) > _MAX_DEPTH:
            return None
        if sum(_OPEN_JOIN_CHANGES.get(token.token_type, 0) for token in tokens) > _MAX_JOINS_WITHOUT_CONDITION:
            return None
        [tree] = dialect.parser(max_nodes=_NODES_PER_TOKEN * len(tokens)).parse(tokens, text)
    except Exception as error:  # noqa: BLE001 - On unexpected input, sqlglot also raises built-in errors.
        log.debug("An SQL statement counts as unknown, because the parser raised %s.", type(error).__name__)
        return None
    if tree is None or _is_too_high(tree):
        return None
    _mark_unknown_functions(tree, tokens, mysql=mysql)
    return tree


def _mark_unknown_functions(tree: exp.Expr, tokens: Sequence[Token], *, mysql: bool) -> None:
    """Mark the calls of functions that are not built in. Only the tokens show the names as they were written."""
    names = {}
    for position, (token, following) in enumerate(itertools.pairwise(tokens)):
        if following.token_type is not TokenType.L_PAREN:
            continue
        has_schema = position > 1 and tokens[position - 1].token_type is TokenType.DOT
        is_in_own_schema = has_schema and tokens[position - 2].text.lower() != "pg_catalog"
        if is_in_own_schema or not is_built_in(token.text.lower(), mysql=mysql):
            names[token.start] = token.text.upper()
    # The node of a function with a syntax of its own has no position, so any such node may be the one.
    parsers = _DIALECTS[mysql].parser_class.FUNCTION_PARSERS
    has_special_name = not parsers.keys().isdisjoint(names.values())
    for node in tree.walk():
        start = node.meta_get("start")
        may_be_special = has_special_name and start is None and isinstance(node, exp.Func)
        if may_be_special or (start in names and not isinstance(node, exp.Identifier)):
            node.meta[UNKNOWN_FUNCTION] = True


def _is_too_high(tree: exp.Expr) -> bool:
    """Return whether a tree exceeds a limit on its height, as a long chain of operators does without parentheses."""
    pending = [(tree, 0, 0)]
    while pending:
        node, height, operations = pending.pop()
        if height > _MAX_TREE_HEIGHT or operations > _MAX_NESTED_OPERATIONS:
            return True
        operations += not isinstance(node, exp.Connector | exp.SetOperation)
        pending += ((child, height + 1, operations) for child in node.iter_expressions())
    return False
