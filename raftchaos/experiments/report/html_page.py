"""The frame and the building blocks of a self-contained HTML report.

The page loads nothing from any host. Its Content Security Policy allows only its own inline style sheet and script.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from raftchaos._version import VERSION
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.report import charts
from raftchaos.experiments.report.markup import Markup, tag
from raftchaos.reports.text import VERDICT_SYMBOLS

_SCRIPT: Final = Markup(Path(__file__).with_name("page.js").read_text())


def _csp_hash(text: str) -> str:
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"


STYLE_HASH: Final = _csp_hash(charts.STYLE)
"""The Content Security Policy hash of the page's only style sheet."""
SCRIPT_HASH: Final = _csp_hash(_SCRIPT)
"""The Content Security Policy hash of the page's only script."""


def render_page(title: str, header: Iterable[Markup | None], sections: Iterable[Markup | None], note: str = "") -> str:
    """Return a complete page. `note` is a sentence for its footer."""
    policy = (
        f"default-src 'none'; style-src {STYLE_HASH}; script-src {SCRIPT_HASH}; base-uri 'none'; form-action 'none'"
    )
    head = tag(
        "head",
        Markup('<meta charset="utf-8"><meta name="viewport" content="width=device-width">'),
        Markup(f'<meta http-equiv="Content-Security-Policy" content="{policy}">'),
        tag("title", title),
        tag("style", charts.STYLE),
    )
    body = tag(
        "body",
        tag("header", *header),
        tag("main", *sections),
        tag("footer", f"Made by raftchaos {VERSION}. {note}".strip()),
        tag("script", _SCRIPT),
    )
    return f"<!doctype html>\n{tag('html', head, body, lang='en')}\n"


def verdict_box(verdict: Verdict, sentence: str) -> Markup:
    """Return the highlighted verdict with its explanation."""
    return tag(
        "div",
        tag("p", tag("span", VERDICT_SYMBOLS[verdict], aria_hidden="true"), f" {verdict}", class_="word"),
        tag("p", sentence, id="sentence"),
        class_=f"verdict {verdict}",
        id="verdict",
    )


def with_code_spans(text: str) -> list[str]:
    """Split a text into fragments, and turn those between backticks into code elements."""
    return [tag("code", fragment) if index % 2 else fragment for index, fragment in enumerate(text.split("`"))]


def definition_list(facts: Mapping[str, str]) -> Markup:
    """Return a definition list of the facts that are not empty."""
    entries = (tag("div", tag("dt", name), tag("dd", value)) for name, value in facts.items() if value)
    return tag("dl", *entries, class_="facts")


def section(title: str, *children: Markup | None) -> Markup:
    """Return a section of the page with its heading."""
    return tag("section", tag("h2", title), *children)


def data_table(headers: Sequence[str], rows: Sequence[Sequence[str]], css_class: str | None = None) -> Markup | None:
    """Return a table without its empty columns, or None if there are no rows.

    On a narrow screen, each row becomes a list of labeled cells, unless `css_class` is `small`.
    """
    if not rows:
        return None
    columns = [(header, cells) for header, *cells in zip(headers, *rows, strict=True) if any(cells)]
    body_rows = [
        tag(
            "tr",
            *(
                tag("td", cells[row_index] or "–", data_head=header, class_=None if cells[row_index] else "none")
                for header, cells in columns
            ),
        )
        for row_index in range(len(rows))
    ]
    header_row = tag("tr", *(tag("th", header, scope="col") for header, _ in columns))
    return tag("table", tag("thead", header_row), tag("tbody", *body_rows), class_=css_class)
