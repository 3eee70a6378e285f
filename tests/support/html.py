"""Parsing of HTML and Markdown reports, and input that tests their escaping."""

from html.parser import HTMLParser

from markdown_it import MarkdownIt

HOSTILE_TEXT = "</script><script>alert(1)</script>|`*&\x00"
"""Text that breaks HTML, XML or Markdown unless it is escaped."""


class ParsedHtml(HTMLParser):
    """The elements of a page with their attributes, and all of its text."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.tags: list[tuple[str, dict[str, str | None]]] = []
        self.text = ""
        self.feed(text)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append((tag, dict(attrs)))

    def handle_data(self, data: str) -> None:
        self.text += data


def markdown_as_html(markdown: str) -> str:
    """Return the HTML that a code host makes of Markdown, with any raw HTML left as it is."""
    return MarkdownIt("commonmark", {"html": True}).enable(["table", "strikethrough"]).render(markdown)
