"""A minimal builder for HTML and SVG that escapes all text by default, in the manner of MarkupSafe."""

from html import escape


class Markup(str):
    """A string that is already markup, and must not be escaped again."""

    __slots__ = ()


def tag(name: str, *children: str | None, **attributes: str | float | None) -> Markup:
    """Return the markup of an HTML or SVG element.

    Args:
        name: The name of the element.
        children: Its content. Strings are escaped unless they are `Markup`, and None is omitted.
        attributes: Its attributes. An attribute whose value is None is omitted. In an attribute's name, a trailing
            underscore is dropped (as in `class_`), and other underscores become hyphens.
    """
    attribute_text = "".join(
        f' {key.rstrip("_").replace("_", "-")}="{escape(_format_attribute(value))}"'
        for key, value in attributes.items()
        if value is not None
    )
    if not children:
        return Markup(f"<{name}{attribute_text}></{name}>")
    return Markup(f"<{name}{attribute_text}>{join(*children)}</{name}>")


def join(*parts: str | None) -> Markup:
    """Concatenate the parts, escaping those that are not `Markup` and omitting None."""
    return Markup("".join(part if isinstance(part, Markup) else escape(part) for part in parts if part is not None))


def _format_attribute(value: str | float) -> str:
    return value if isinstance(value, str) else f"{value:.4f}".rstrip("0").rstrip(".")
