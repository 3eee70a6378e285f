"""Extraction of the commands and code blocks in the documentation, so that tests can run them."""

import re

from tests.support.paths import REPOSITORY_ROOT


def read_page(name: str) -> str:
    """Return the text of a documentation page, such as `guides/scan`."""
    return (REPOSITORY_ROOT / "docs" / f"{name}.md").read_text(encoding="utf-8")


def page_section(text: str, title: str) -> str:
    """Return the text below a second-level heading, without its subsections."""
    (body,) = re.findall(rf"^## {re.escape(title)}\n(.*?)(?=^##+ |\Z)", text, re.MULTILINE | re.DOTALL)
    return str(body)


def introduction(text: str) -> str:
    """Return the text above the first second-level heading."""
    return text.partition("\n## ")[0]


def example(text: str, title: str) -> str:
    """Return what a reader follows for one example of a guide: the introduction, and a section with its subsections."""
    (body,) = re.findall(rf"^## {re.escape(title)}\n.*?(?=^## |\Z)", text, re.MULTILINE | re.DOTALL)
    return f"{introduction(text)}\n{body}"


def shell_commands(text: str) -> list[str]:
    """Return the lines of the indented blocks, in order and without comments."""
    unfenced = re.sub(r"^```.*?^```", "", text, flags=re.MULTILINE | re.DOTALL)
    lines = (re.sub(r"\s+# .*", "", line) for line in unfenced.splitlines() if line.startswith("    "))
    return [line.strip() for line in lines if line.strip()]


def files_to_save(text: str) -> dict[str, str]:
    """Return the content of each file that a page tells its reader to save, by its name."""
    return dict(re.findall(r" as `(\S+)`:\n\n```\w+\n(.*?)^```", text, re.MULTILINE | re.DOTALL))


def fenced_blocks(text: str, language: str) -> list[str]:
    """Return the fenced blocks in the given language."""
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


def fenced_block(text: str, language: str) -> str:
    """Return the only fenced block in the given language."""
    (block,) = fenced_blocks(text, language)
    return block
