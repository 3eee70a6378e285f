"""Changes the data of a YAML document that people edit, and keeps the rest of its text.

The round trip of ruamel.yaml keeps comments, order and quotes. But it indents a whole file anew, joins wrapped lines,
and puts a new entry below the comment of the next. So only the lines of an entry that changes take the round trip, and
all others stay as they are.
"""

import io
import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

import yaml
lazy from ruamel.yaml import YAML
lazy from ruamel.yaml.comments import CommentedMap, CommentedSeq
lazy from ruamel.yaml.error import YAMLError
lazy from ruamel.yaml.scalarstring import DoubleQuotedScalarString, SingleQuotedScalarString

_LOADER: Final[Any] = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_LINE: Final = re.compile("[^\r\n\x85\u2028\u2029]*(?:\r\n|[\r\n\x85\u2028\u2029]|$)")
"""A line as the parser counts them."""
_LINE_END: Final = re.compile(r"\r\n|\r|\n")
_DASH: Final = re.compile(r"^( *)- ", re.MULTILINE)
_PLAIN_IN_FLOW: Final = re.compile(r"[\w./@ -]+")
_BOOLEANS_OF_YAML_1_1: Final = ("y", "n", "yes", "no", "on", "off")
"""Other readers, such as kubectl, would not take these for text."""
_INDENT: Final = 2
_MAX_FLOW_LENGTH: Final = 110
"""The length as JSON up to which a collection is written on one line."""
_UNLIMITED_WIDTH: Final = 1_000_000


class UneditableYamlError(Exception):
    """The text has a form that the editor cannot change safely."""


class _Replacement(NamedTuple):
    """The text that takes the place of some lines. `end` is the first line that stays."""

    start: int
    end: int
    text: str


def render_yaml(data: Mapping[str, Any]) -> str:
    """Return a mapping as YAML for people, in which each short list takes one line."""
    return _dump(CommentedMap((_styled(key), _styled(value)) for key, value in data.items()), _INDENT)


def update_yaml(text: str, old: Mapping[str, Any], new: Mapping[str, Any]) -> str:
    """Return a text in which the document that holds `old` holds `new`. Raises `UneditableYamlError`."""
    if old == new:
        return text
    line_end = match[0] if (match := _LINE_END.search(text)) else "\n"
    if _is_json(text):
        return (json.dumps(new, indent=_INDENT, ensure_ascii=False) + "\n").replace("\n", line_end)
    lines = _LINE.findall(text if text.endswith(("\n", "\r")) else text + line_end)
    try:
        mappings = (node for node in yaml.compose_all(text, _LOADER) if isinstance(node, yaml.MappingNode))
        root = next(node for node in mappings if _is_document_of(node, old))
        if root.flow_style:
            replacements = [_round_trip(lines, root.start_mark.line, _end_line(root), 0, old, new)]
        else:
            replacements = list(_replacements(lines, root, old, new))
    except (yaml.YAMLError, YAMLError, StopIteration) as error:
        raise UneditableYamlError from error
    for start, end, new_text in reversed(replacements):
        lines[start:end] = [new_text.replace("\n", line_end)]
    return "".join(lines)


def _is_json(text: str) -> bool:
    try:
        json.loads(text)
    except ValueError:
        return False
    return True


def _is_document_of(node: yaml.Node, data: Mapping[str, Any]) -> bool:
    """Return whether a document has the top-level texts of some data, such as its `kind`."""
    if not isinstance(node, yaml.MappingNode):
        return False
    values = {key.value: value.value for key, value in node.value}
    return all(values.get(key) == value for key, value in data.items() if isinstance(value, str))


def _replacements(
    lines: list[str], mapping: yaml.MappingNode, old: Mapping[str, Any], new: Mapping[str, Any]
) -> Iterator[_Replacement]:
    """Yield the changes to a block mapping in the order of their lines."""
    column = mapping.value[0][0].start_mark.column
    end = 0
    for key_node, node in mapping.value:
        key = key_node.value
        start = key_node.start_mark.line
        end = _end_line(node)
        if key not in new:
            yield _Replacement(start, end, "")
        elif new[key] == old.get(key):
            continue
        elif isinstance(node, yaml.MappingNode) and not node.flow_style and isinstance(new[key], dict) and new[key]:
            yield from _replacements(lines, node, old[key], new[key])
        else:
            yield _round_trip(lines, start, end, column, {key: old.get(key)}, {key: new[key]})
    written_keys = {key_node.value for key_node, _ in mapping.value}
    if added := {key: value for key, value in new.items() if key not in written_keys}:
        while end < len(lines) and lines[end].lstrip(" ").startswith("#") and lines[end].index("#") > column:
            end += 1  # This comment belongs to the last entry.
        yield _Replacement(end, end, _indented(render_yaml(added), column))


def _end_line(node: yaml.Node) -> int:
    """Return the line after a node's last value. The parser's own end of a block includes the comments below it."""
    if isinstance(node, yaml.CollectionNode) and not node.flow_style:
        last = node.value[-1]
        return _end_line(last[1] if isinstance(node, yaml.MappingNode) else last)
    return int(node.end_mark.line) + (1 if node.end_mark.column else 0)


def _round_trip(
    lines: list[str], start: int, end: int, column: int, old: Mapping[str, Any], new: Mapping[str, Any]
) -> _Replacement:
    """Return the change to the lines of a mapping's entry, which is indented by `column`."""
    text = re.sub(rf"(?m)^ {{0,{column}}}", "", _LINE_END.sub("\n", "".join(lines[start:end])))
    dash = _DASH.search(text)
    dash_offset = _INDENT if dash is None else len(dash[1])
    changed = _assign(_round_tripper(dash_offset).load(text), old, new)
    return _Replacement(start, end, _indented(_dump(changed, dash_offset), column))


def _assign(written: Any, old: Any, new: Any, *, in_flow: bool = False) -> Any:
    """Return a value of the round trip, which stands for `old`, changed so that it stands for `new`."""
    if old == new:
        return written
    if not (written and isinstance(new, dict | list) and type(old) is type(new)):
        return _styled(new, in_flow=in_flow)
    if written.fa.flow_style() and not in_flow and _is_short(old) and not _is_short(new):
        written.fa.set_block_style()
    in_flow = in_flow or bool(written.fa.flow_style())
    if isinstance(new, dict):
        # A key such as 1.10 is a number here, and text in the data.
        for written_key, key in zip(list(written), old, strict=True):
            if key not in new:
                del written[written_key]
            elif new[key] != old[key]:
                written[written_key] = _assign(written[written_key], old[key], new[key], in_flow=in_flow)
        for key in (key for key in new if key not in old):
            written[_styled(key, in_flow=in_flow)] = _styled(new[key], in_flow=in_flow)
        return written
    for index, (old_item, new_item) in enumerate(zip(old, new, strict=False)):
        written[index] = _assign(written[index], old_item, new_item, in_flow=in_flow)
    while len(written) > len(new):
        del written[len(written) - 1]
    written.extend(_styled(item, in_flow=in_flow, is_item=True) for item in new[len(old) :])
    return written


def _is_short(value: object) -> bool:
    return len(json.dumps(value)) <= _MAX_FLOW_LENGTH


def _styled(value: Any, *, in_flow: bool = False, is_item: bool = False) -> Any:
    """Return plain data with the style in which it is written."""
    if isinstance(value, str):
        if not value.isprintable():
            return DoubleQuotedScalarString(value)
        is_ambiguous = value.lower() in _BOOLEANS_OF_YAML_1_1 or (in_flow and not _PLAIN_IN_FLOW.fullmatch(value))
        return SingleQuotedScalarString(value) if is_ambiguous else value
    if not isinstance(value, dict | list):
        return value
    children = value.values() if isinstance(value, dict) else value
    is_flat = not any(isinstance(child, dict | list) for child in children)
    in_flow = in_flow or ((is_flat or is_item) and _is_short(value))
    styled: Any
    if isinstance(value, dict):
        styled = CommentedMap(
            (_styled(key, in_flow=in_flow), _styled(child, in_flow=in_flow)) for key, child in value.items()
        )
    else:
        styled = CommentedSeq(_styled(child, in_flow=in_flow, is_item=True) for child in value)
    if in_flow:
        styled.fa.set_flow_style()
    return styled


def _round_tripper(dash_offset: int) -> YAML:
    round_tripper = YAML()
    round_tripper.preserve_quotes = True
    round_tripper.width = _UNLIMITED_WIDTH
    round_tripper.indent(mapping=_INDENT, sequence=dash_offset + _INDENT, offset=dash_offset)
    return round_tripper


def _dump(data: object, dash_offset: int) -> str:
    stream = io.StringIO()
    _round_tripper(dash_offset).dump(data, stream)
    return stream.getvalue()


def _indented(text: str, column: int) -> str:
    return re.sub(r"(?m)^(?=.)", " " * column, text)
