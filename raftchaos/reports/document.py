"""The model of a report for people: a tree of blocks that contain text, as in CommonMark.

Every string is plain text, which the writers escape. They omit a block without content, such as a table without rows,
and a section that has only such blocks. A `css_class` names a rule of `page.css`, and has no effect on Markdown.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct

from raftchaos.common.verdict import Verdict
from raftchaos.reports.markup import Markup


class Code(Struct, frozen=True):
    """Code within a line."""

    text: str


class Strong(Struct, frozen=True):
    """Emphasized text."""

    text: str


class Link(Struct, frozen=True):
    """Text that leads to the section with this anchor. Markdown has only the text."""

    text: str
    anchor: str


class Badge(Struct, frozen=True):
    """A short label after a title. Markdown puts it in parentheses."""

    text: str
    css_class: str


class Span(Struct, frozen=True):
    """Text with a style of its own."""

    text: Text
    css_class: str
    tooltip: str | None = None


class Figure(Struct, frozen=True):
    """A drawing that only HTML can show, either as a block or within a line."""

    markup: Markup
    alternative: CodeBlock | Paragraph | Table | None = None
    """What Markdown shows in the place of a figure that is a block."""


type Text = str | Code | Strong | Link | Badge | Span | Figure | tuple[Text, ...]
"""The content of a line. A tuple is the concatenation of its parts."""


class Paragraph(Struct, frozen=True):
    """A paragraph."""

    text: Text
    css_class: str | None = None


class CodeBlock(Struct, frozen=True):
    """Lines in a fixed-width font."""

    text: str


class BulletList(Struct, frozen=True):
    """A list."""

    items: Sequence[Text]
    css_class: str | None = None
    max_open_items: int | None = None
    """HTML folds the items after this many."""
    is_numbered: bool = False


class Table(Struct, frozen=True):
    """A table. The writers omit its empty columns."""

    headers: Sequence[str]
    rows: Sequence[Sequence[Text]]
    css_class: str | None = None


class Facts(Struct, frozen=True):
    """Short values by their labels. The writers omit the empty values."""

    values: Mapping[str, str]


class Folded(Struct, frozen=True):
    """Blocks that HTML hides behind a label until the reader opens them. Markdown has the blocks without the label."""

    label: str
    blocks: Sequence[Block]
    css_class: str | None = None


class HtmlOnly(Struct, frozen=True):
    """A block that Markdown omits, so that it stays short enough for the summary of a CI job."""

    block: Block


class Group(Struct, frozen=True):
    """Blocks that HTML lays out together."""

    blocks: Sequence[Block]
    css_class: str


class Section(Struct, frozen=True):
    """Blocks under a heading."""

    title: Text
    blocks: Sequence[Block]
    anchor: str | None = None
    css_class: str | None = None


type Block = Paragraph | CodeBlock | BulletList | Table | Facts | Figure | Folded | HtmlOnly | Group | Section


class Conclusion(Struct, frozen=True):
    """A verdict with the sentences that explain it."""

    verdict: Verdict
    explanation: str
    details: Sequence[Block] = ()
    aside: Block | None = None
    """A picture that HTML puts beside the sentences, which it then sets as the page's headline."""


class Document(Struct, frozen=True, kw_only=True):
    """A whole report."""

    subject: str
    """What was tested, such as the name of an experiment."""
    status: str | None = None
    """The word that follows the subject in the title, such as "passed"."""
    kind: str = ""
    """What HTML shows above the subject, such as "Chaos experiment"."""
    description: str = ""
    conclusion: Conclusion | None = None
    facts: Facts = Facts({})
    sections: Sequence[Block]
    footnote: str = ""
    """A sentence for the footer of the HTML page."""

    @property
    def title(self) -> str:
        """The subject and the status, as in "slow-network: passed"."""
        return self.subject if self.status is None else f"{self.subject}: {self.status}"


def with_code_spans(text: str) -> Text:
    """Return a text in which the parts between backticks are code."""
    return tuple(Code(part) if index % 2 else part for index, part in enumerate(text.split("`")) if part)


def note(text: Text) -> Paragraph:
    """Return a paragraph of less importance, such as the legend of a table."""
    return Paragraph(text, "hint")


def used_columns(rows: Sequence[Sequence[str]]) -> list[int]:
    """Return the indexes of the columns that have any text."""
    return [index for index, cells in enumerate(zip(*rows, strict=True)) if any(cells)]
