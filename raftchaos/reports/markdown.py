"""Write a document as GitHub Flavored Markdown, for the summary of a CI job, a pull request or a terminal."""

import re
from collections.abc import Iterable, Sequence
from typing import Final, assert_never

from raftchaos.reports import document as model

_SPECIAL_CHARACTERS: Final = re.compile(r"([\\`*_{}\[\]<>#|~&])")
_LIST_MARKER: Final = re.compile(r"^(\d*)([-+.)])(?=[-\s]|$)")
"""The start of a line that would begin a list or a horizontal rule."""
_MIN_FENCE_LENGTH: Final = 3


def render_markdown(document: model.Document) -> str:
    """Return the document without the parts that only HTML shows."""
    blocks: list[model.Block] = [model.Paragraph(document.description), document.facts, *document.sections]
    if conclusion := document.conclusion:
        aside = [] if conclusion.aside is None else [conclusion.aside]
        blocks = [model.Paragraph(model.Strong(conclusion.explanation)), *conclusion.details, *aside, *blocks]
    return _separated([f"# {_text(document.title)}", _blocks(blocks, level=2)]) + "\n"


def _separated(texts: Iterable[str]) -> str:
    return "\n\n".join(filter(None, texts))


def _blocks(blocks: Sequence[model.Block], level: int) -> str:
    """Return the Markdown of the blocks. `level` is that of the headings of the sections among them."""
    return _separated(_block(block, level) for block in blocks)


def _block(block: model.Block, level: int) -> str:
    match block:
        case model.Paragraph():
            return _line(block.text)
        case model.CodeBlock():
            fence = _delimiter(block.text).ljust(_MIN_FENCE_LENGTH, "`")
            return "\n".join([fence, *block.text.splitlines(), fence]) if block.text else ""
        case model.BulletList(is_numbered=True):
            return "\n".join(f"{number}. {_line(item)}" for number, item in enumerate(block.items, start=1))
        case model.BulletList():
            return "\n".join(f"- {_line(item)}" for item in block.items)
        case model.Table():
            return _table(block)
        case model.Facts():
            return _line(" · ".join(f"{label}: {value}" for label, value in block.values.items() if value))
        case model.Figure():
            return "" if block.alternative is None else _block(block.alternative, level)
        case model.Folded() | model.Group():
            return _blocks(block.blocks, level)
        case model.HtmlOnly():
            return ""
        case model.Section():
            content = _blocks(block.blocks, level + 1)
            return f"{'#' * level} {_text(block.title)}\n\n{content}" if content else ""
        case _:
            assert_never(block)


def _table(table: model.Table) -> str:
    rows = [list(map(_cell, row)) for row in table.rows]
    columns = model.used_columns(rows)
    if not columns:
        return ""
    header_rows = [list(map(_cell, table.headers)), ["---"] * len(table.headers)]
    return "\n".join(f"| {' | '.join(row[index] for index in columns)} |" for row in header_rows + rows)


def _cell(text: model.Text) -> str:
    """Return the text of a cell, which a vertical bar would end even within code."""
    return re.sub(r"(?<!\\)\|", r"\\|", _text(text).strip())


def _line(text: model.Text) -> str:
    """Return a text that can stand at the start of a line without beginning another kind of block."""
    return _LIST_MARKER.sub(r"\1\\\2", _text(text).strip())


def _text(text: model.Text) -> str:
    match text:
        case str():
            return _SPECIAL_CHARACTERS.sub(r"\\\1", _one_line(text))
        case tuple():
            return "".join(map(_text, text))
        case model.Code():
            return _code_span(_one_line(text.text))
        case model.Strong():
            return f"**{_text(text.text)}**"
        case model.Badge():
            return f"({_text(text.text)})"
        case model.Link() | model.Span():
            return _text(text.text)
        case model.Figure():
            return ""
        case _:
            assert_never(text)


def _one_line(text: str) -> str:
    return " ".join(text.splitlines())


def _code_span(code: str) -> str:
    delimiter = _delimiter(code)
    padding = " " if "`" in code else ""  # It separates a backtick at either end from the delimiter.
    return f"{delimiter}{padding}{code}{padding}{delimiter}" if code else ""


def _delimiter(code: str) -> str:
    """Return more backticks than the code has in a row, so that the code cannot end its own span or block."""
    return max(re.findall("`+", code), key=len, default="") + "`"
