"""Tests that a change to a YAML document leaves the rest of its text alone."""

import copy
import json
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.common.schema.errors import Problems
from raftchaos.common.schema.yaml_loader import read_yaml
from raftchaos.common.schema.yaml_writer import as_yaml
from raftchaos.onboarding.yaml_editor import render_yaml, update_yaml

AWKWARD = [
    "no",
    "1.10",
    "12e5",
    "0o7",
    "~",
    "",
    " a",
    "a: b",
    "a #b",
    "[::1]:80",
    "{x}",
    "a?b",
    "- a",
    "é",
    "a\nb",
    "@a",
]
TEXTS = st.sampled_from(["shop", "db", "x" * 60, *AWKWARD])
VALUES = st.recursive(
    TEXTS | st.integers(0, 9) | st.booleans(),
    lambda children: (
        st.lists(children, max_size=3) | st.dictionaries(TEXTS.filter(str.isprintable), children, max_size=3)
    ),
    max_leaves=8,
)
SPECS = st.dictionaries(st.sampled_from("abc"), VALUES, min_size=1)


def read(text: str) -> Any:
    problems = Problems()
    documents = read_yaml(text, "file.yaml", problems)
    problems.raise_if_any()
    return documents[-1].data


def with_item(text: str) -> str:
    old = read(text)
    new = copy.deepcopy(old)
    new["a"] = [*(old["a"] or ()), "new"]
    return update_yaml(text, old, new)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("a: [x]  # why\nb:   ~\n", "a: [x, new] # why\nb:   ~\n"),
        ("a:\n- 1.10\n\n# About b.\nb: 1\n", "a:\n- 1.10\n- new\n\n# About b.\nb: 1\n"),
        ('a:\n    - "x"\n    # - y\n    - z', 'a:\n    - "x"\n    # - y\n    - z\n    - new\n'),
        ("a:\n# About b.\nb: 1\n", "a: [new]\n# About b.\nb: 1\n"),
        ("b: |\r\n  text\r\na: []\r\n", "b: |\r\n  text\r\na: [new]\r\n"),
        ("kind: x\na: []\n---\nkind: z\na: []\n...\n", "kind: x\na: []\n---\nkind: z\na: [new]\n...\n"),
        ("# Top.\n{a: [x], b: 1}\n", "# Top.\n{a: [x, new], b: 1}\n"),
    ],
)
def test_only_the_changed_entry_changes(before: str, after: str) -> None:
    assert with_item(before) == after


def test_a_line_that_would_grow_long_becomes_a_block_and_keeps_its_comment() -> None:
    text = "shop: {dependencies: [db]}  # ours\n"
    new = {"shop": {"dependencies": ["db"], "audit": {"url": "x" * 100}}}
    updated = update_yaml(text, read(text), new)
    assert (read(updated), "# ours" in updated, "  dependencies: [db]" in updated) == (new, True, True)


@settings(derandomize=True, max_examples=150, deadline=None)
@given(SPECS, SPECS, st.booleans())
def test_any_change_reads_back(old_spec: Any, new_spec: Any, is_own_style: bool) -> None:
    old = {"kind": "Suite", "spec": old_spec}
    new = {"kind": "Suite", "spec": new_spec}
    text = "# Top.\n" + (render_yaml(old) if is_own_style else as_yaml([json.loads(json.dumps(old))])) + "# End.\n"
    assert read(text) == old
    updated = update_yaml(text, old, new)
    assert read(updated) == new
    assert updated.startswith("# Top.\n")
    assert updated.endswith("# End.\n")
