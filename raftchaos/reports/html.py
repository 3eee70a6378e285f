"""Write a document as a self-contained HTML page.

The page loads nothing from any host. Its Content Security Policy allows only its own inline style sheet and script.
"""

import base64
import hashlib
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, assert_never

from raftchaos._version import VERSION
from raftchaos.reports import document as model
from raftchaos.reports.markup import Markup, join, tag
from raftchaos.reports.text import VERDICT_SYMBOLS

STYLE: Final = Markup(Path(__file__).with_name("page.css").read_text())
_SCRIPT: Final = Markup(Path(__file__).with_name("page.js").read_text())
_NOTHING: Final = Markup()
COLORS: Final[dict[str, str]] = dict(reversed(re.findall(r"--(\w+): (#\w+)", STYLE)))
"""The colors of the light theme, by CSS variable name.

The light theme comes first in the style sheet, so the matches are reversed to let its values win. Each shape also gets
its color as an SVG attribute, because CI servers strip the styles from reports and the shape would then be black.
"""


def _csp_hash(text: str) -> str:
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"


STYLE_HASH: Final = _csp_hash(STYLE)
"""The Content Security Policy hash of the page's only style sheet."""
SCRIPT_HASH: Final = _csp_hash(_SCRIPT)
"""The Content Security Policy hash of the page's only script."""


def render_html(document: model.Document) -> str:
    """Return the document as a complete page."""
    policy = (
        f"default-src 'none'; style-src {STYLE_HASH}; script-src {SCRIPT_HASH}; base-uri 'none'; form-action 'none'"
    )
    head = tag(
        "head",
        Markup('<meta charset="utf-8"><meta name="viewport" content="width=device-width">'),
        Markup(f'<meta http-equiv="Content-Security-Policy" content="{policy}">'),
        tag("title", document.title),
        tag("style", STYLE),
    )
    header = tag(
        "header",
        _unless_empty("p", document.kind, "kind"),
        tag("h1", document.subject),
        _unless_empty("p", document.description, "about"),
        None if document.conclusion is None else _verdict_box(document.conclusion),
        _facts(document.facts),
    )
    body = tag(
        "body",
        header,
        tag("main", _blocks(document.sections, level=2)),
        tag("footer", f"Made by raftchaos {VERSION}. {document.footnote}".strip()),
        tag("script", _SCRIPT),
    )
    return f"<!doctype html>\n{tag('html', head, body, lang='en')}\n"


def _verdict_box(conclusion: model.Conclusion) -> Markup:
    verdict = conclusion.verdict
    box = tag(
        "div",
        tag("p", tag("span", VERDICT_SYMBOLS[verdict], aria_hidden="true"), f" {verdict}", class_="word"),
        tag("p", conclusion.explanation, id="sentence"),
        _blocks(conclusion.details, level=2),
        class_=f"verdict {verdict}",
        id="verdict",
    )
    return box if conclusion.aside is None else tag("div", box, _block(conclusion.aside, level=2), class_="top")


def _blocks(blocks: Sequence[model.Block], level: int) -> Markup:
    """Return the markup of the blocks. `level` is that of the headings of the sections among them."""
    return join(*(_block(block, level) for block in blocks))


def _block(block: model.Block, level: int) -> Markup:
    match block:
        case model.Paragraph():
            return _unless_empty("p", _text(block.text), block.css_class)
        case model.CodeBlock():
            return _unless_empty("pre", block.text)
        case model.BulletList():
            return _bullet_list(block)
        case model.Table():
            return _table(block)
        case model.Facts():
            return _facts(block)
        case model.Figure():
            return block.markup
        case model.Folded():
            return _folded(block.label, _blocks(block.blocks, level), block.css_class)
        case model.Group():
            return _unless_empty("div", _blocks(block.blocks, level), block.css_class)
        case model.HtmlOnly():
            return _block(block.block, level)
        case model.Section():
            content = _blocks(block.blocks, level + 1)
            heading = tag(f"h{level}", _text(block.title))
            return tag("section", heading, content, id=block.anchor, class_=block.css_class) if content else _NOTHING
        case _:
            assert_never(block)


def _unless_empty(name: str, content: str, css_class: str | None = None) -> Markup:
    return tag(name, content, class_=css_class) if content else _NOTHING


def _folded(label: str, content: Markup, css_class: str | None = None) -> Markup:
    return tag("details", tag("summary", label), content, class_=css_class) if content else _NOTHING


def _bullet_list(bullets: model.BulletList) -> Markup:
    items = [tag("li", _text(item)) for item in bullets.items]
    open_items = items[: bullets.max_open_items]
    further_items = items[len(open_items) :]
    return join(
        _unless_empty("ol" if bullets.is_numbered else "ul", join(*open_items), bullets.css_class),
        _folded(f"{len(further_items)} more", _unless_empty("ul", join(*further_items), bullets.css_class)),
    )


def _table(table: model.Table) -> Markup:
    """Return a table whose cells carry their headers, because a narrow screen shows each row as a labeled list."""
    rows = [list(map(_text, row)) for row in table.rows]
    columns = model.used_columns(rows)
    if not columns:
        return _NOTHING
    header_row = tag("tr", *(tag("th", table.headers[index], scope="col") for index in columns))
    body_rows = []
    for row in rows:
        cells = [
            tag("td", row[index] or "–", data_head=table.headers[index], class_=None if row[index] else "none")
            for index in columns
        ]
        body_rows.append(tag("tr", *cells))
    return tag("table", tag("thead", header_row), tag("tbody", *body_rows), class_=table.css_class)


def _facts(facts: model.Facts) -> Markup:
    entries = (tag("div", tag("dt", label), tag("dd", value)) for label, value in facts.values.items() if value)
    return _unless_empty("dl", join(*entries), "facts")


def _text(text: model.Text) -> Markup:
    match text:
        case str():
            return join(text)
        case tuple():
            return join(*map(_text, text))
        case model.Code():
            return tag("code", text.text)
        case model.Strong():
            return tag("b", text.text)
        case model.Link():
            return tag("a", text.text, href=f"#{text.anchor}")
        case model.Badge():
            return tag("span", text.text, class_=text.css_class)
        case model.Span():
            return tag("span", _text(text.text), class_=text.css_class, title=text.tooltip)
        case model.Figure():
            return text.markup
        case _:
            assert_never(text)
