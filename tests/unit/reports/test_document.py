"""Tests that HTML and Markdown show the same document, and that no text of it is interpreted as markup."""

import base64
import hashlib
import re
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftchaos.common.verdict import Verdict
from raftchaos.reports.document import (
    Badge,
    Block,
    BulletList,
    Code,
    CodeBlock,
    Conclusion,
    Document,
    Facts,
    Figure,
    Folded,
    HtmlOnly,
    Link,
    Paragraph,
    Section,
    Span,
    Strong,
    Table,
    with_code_spans,
)
from raftchaos.reports.html import render_html
from raftchaos.reports.markdown import render_markdown
from raftchaos.reports.markup import tag
from tests.support.html import HOSTILE_TEXT, ParsedHtml, markdown_as_html

DRAWING = tag("svg")
MARKUP_FRAGMENTS = (*"`*_#|\\-+[]&~=\n\r a", "```", "    ", "1.", "2)", "---", "<i>", "<!--", "[a](b)", "![a](b)")


def document_of(*blocks: Block) -> Document:
    return Document(subject="Shop", sections=blocks)


def markdown_of(*blocks: Block) -> str:
    return render_markdown(document_of(*blocks)).removeprefix("# Shop\n").strip()


def html_of(*blocks: Block) -> str:
    return render_html(document_of(*blocks)).partition("<main>")[2].partition("</main>")[0]


def document_with_text_everywhere(text: str) -> Document:
    blocks = [
        Paragraph(text),
        BulletList([text, (Strong("Fix:"), " ", Code(text))]),
        CodeBlock(text),
        Table([text, "B"], [[text, Code(text)], [Span(text, "hint", tooltip=text), Link(text, "top")]]),
        Facts({text: text}),
        Folded(text, [Paragraph((Badge(text, "severity"), " ", with_code_spans(text)))]),
    ]
    return Document(
        subject=text,
        kind=text,
        description=text,
        conclusion=Conclusion(Verdict.FAILED, f"A {text} z"),
        sections=[Section(text, blocks)],
        footnote=text,
    )


@pytest.mark.parametrize("as_page", [render_html, lambda document: markdown_as_html(render_markdown(document))])
@given(fragments=st.lists(st.sampled_from(MARKUP_FRAGMENTS), max_size=8))
def test_no_text_adds_or_removes_an_element(as_page: Callable[[Document], str], fragments: list[str]) -> None:
    def elements(text: str) -> list[str]:
        page = ParsedHtml(as_page(document_with_text_everywhere(text)))
        return [name for name, _ in page.tags if name != "code"]  # `with_code_spans` is meant to add these.

    assert elements("".join(fragments) + "x") == elements("x")


def test_the_page_shows_hostile_text_as_it_is() -> None:
    page = ParsedHtml(render_html(document_with_text_everywhere(HOSTILE_TEXT)))
    assert [name for name, _ in page.tags].count("script") == 1
    assert f"Fix: {HOSTILE_TEXT}" in page.text


@pytest.mark.parametrize("code", ["a`b", "`a`", "```", "a *b* <c>"])
def test_markdown_shows_code_as_it_is(code: str) -> None:
    for block in (Paragraph(Code(code)), CodeBlock(code)):
        assert ParsedHtml(markdown_as_html(markdown_of(block))).text.strip() == code


def test_the_policy_allows_only_the_pages_own_style_sheet_and_script() -> None:
    page = render_html(document_of())
    (policy,) = re.findall('http-equiv="Content-Security-Policy" content="(.*?)"', page)
    assert policy.startswith("default-src 'none'; ")
    for element in ("style", "script"):
        (source,) = re.findall(f"<{element}>(.*?)</{element}>", page, re.DOTALL)
        digest = base64.b64encode(hashlib.sha256(source.encode()).digest()).decode()
        assert f"{element}-src 'sha256-{digest}';" in policy


def test_markdown_begins_with_the_verdict_and_nests_its_headings() -> None:
    document = Document(
        subject="Shop",
        status="failed",
        conclusion=Conclusion(Verdict.FAILED, "It hung."),
        facts=Facts({"When": "noon", "Where": "", "Why": "redis"}),
        sections=[Section(("Hang ", Badge("high", "severity")), [Section("Fix", [BulletList(["a", Code("b")])])])],
    )
    assert render_markdown(document).split("\n\n") == [
        "# Shop: failed",
        "**It hung.**",
        "When: noon · Why: redis",
        "## Hang (high)",
        "### Fix",
        "- a\n- `b`\n",
    ]


def test_a_section_without_content_is_omitted() -> None:
    empty_blocks = [Paragraph(""), CodeBlock(""), BulletList([]), Table(["A"], []), Facts({"A": ""}), Folded("A", [])]
    section = Section("Outer", [Section("Inner", empty_blocks)])
    assert (html_of(section), markdown_of(section)) == ("", "")


def test_a_table_omits_the_columns_in_which_its_format_has_nothing_to_show() -> None:
    table = Table(["Name", "Why", "Chart"], [["cart", "", Figure(DRAWING)]])
    assert re.findall('<th scope="col">(.*?)</th>', html_of(table)) == ["Name", "Chart"]
    assert markdown_of(table) == "| Name |\n| --- |\n| cart |"


def test_markdown_omits_what_is_only_for_html_unless_it_has_an_alternative() -> None:
    blocks = [HtmlOnly(Paragraph("more")), Section("Chart", [Figure(DRAWING)]), Figure(DRAWING, CodeBlock("a -> b"))]
    assert html_of(*blocks) == f"<p>more</p><section><h2>Chart</h2>{DRAWING}</section>{DRAWING}"
    assert markdown_of(*blocks) == "```\na -> b\n```"


def test_only_html_folds() -> None:
    blocks = [BulletList(["a", "b", "c"], max_open_items=1), Folded("Details", [Paragraph("d")])]
    assert html_of(*blocks) == (
        "<ul><li>a</li></ul><details><summary>2 more</summary><ul><li>b</li><li>c</li></ul></details>"
        "<details><summary>Details</summary><p>d</p></details>"
    )
    assert markdown_of(*blocks) == "- a\n- b\n- c\n\nd"


def test_a_link_leads_to_the_anchor_of_its_section() -> None:
    section = Section("Hang", [Paragraph(Link("up", "hang"))], anchor="hang")
    assert html_of(section) == '<section id="hang"><h2>Hang</h2><p><a href="#hang">up</a></p></section>'
