"""The formats of reports, and the names of their files."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from raftchaos.common.errors import UsageError

FORMATS: Final = {
    "html": ".html",
    "json": ".json",
    "junit": ".xml",
    "markdown": ".md",
}
"""The file name extension of each format."""


def format_for_path(path: Path, formats: Mapping[str, str] = FORMATS) -> str:
    """Return the format that the extension of a file name selects.

    Raises:
        UsageError: No format has that extension.
    """
    matches = [
        (len(extension), format_name) for format_name, extension in formats.items() if path.name.endswith(extension)
    ]
    if not matches:
        expected = ", ".join(f"{extension} ({format_name})" for format_name, extension in formats.items())
        raise UsageError(f"unknown report format for {path.name!r}: expected a name that ends with {expected}")
    _, format_name = max(matches)  # The longest matching extension wins.
    return format_name
