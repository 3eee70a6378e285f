"""Tests of callers' patterns, whose search time is bounded by the sizes of the text and the pattern."""

import fnmatch

import pytest
from hypothesis import given
from hypothesis import strategies as some

from raftchaos.common.schema.json_paths import find_all, validate_json_path
from raftchaos.common.schema.safe_regex import Glob, TextTooLongError, matches_shell_pattern, search, validate_regex


@pytest.mark.parametrize(
    ("pattern", "expected_problem"),
    [
        ("a(?=b)", "(?=: look-arounds"),
        ("(?<!a)b", "(?<!: look-arounds"),
        (r"(a)\1", r"\1: back-references"),
        ("(?P<x>a)(?P=x)", "(?P: back-references"),
        ("a++", "++: possessive match"),
        (r"ok\Z", r"\Z: the end"),
        ("(?x)a", "(?x: only the flags"),
        ("(a", "missing )"),
        (r"\pL{900}", "too large"),
        ("\ud800", "incomplete Unicode character"),
        ("a|b", ""),
        (r"(?i)\d+$", ""),
    ],
)
def test_the_problem_with_a_regular_expression_is_named(pattern: str, expected_problem: str) -> None:
    problem = validate_regex(pattern)
    assert expected_problem in problem if expected_problem else problem is None


def test_the_end_of_a_text_may_have_a_line_break() -> None:
    assert search("ok$", "ok")
    assert search("ok$", "ok\n")
    assert not search("ok$", "ok\n\n")
    assert not search("ok", "ok\n", full_match=True)
    assert search("é.", "été")


def test_a_text_that_is_too_long_for_a_pattern_is_not_searched_to_its_end() -> None:
    large = "a[ab]{900}c"
    text = "ab" * 50_000
    with pytest.raises(TextTooLongError, match="only the first"):
        search(large, text)
    assert search(large, "a" * 901 + "c" + text)
    with pytest.raises(TextTooLongError):
        search("[ab]{900}$", text)  # The end of the searched part is not the end of the text.
    assert not search("(a|a)+$", "a" * 50_000 + "b")


@given(some.text("ab*?[]!-^\\é\n", max_size=8), some.text("ab[]!-^\\é\n", max_size=5))
def test_shell_patterns_match_like_fnmatch(pattern: str, text: str) -> None:
    assert matches_shell_pattern(pattern, text) == fnmatch.fnmatchcase(text, pattern)


def test_stars_stand_for_anything() -> None:
    assert Glob("/api/*/items*").matches("/api/v1/items")
    assert not Glob("a*a").matches("a")


def test_filters_of_json_paths_search_in_the_same_way() -> None:
    data = {"all": [{"name": "axe"}, {"name": "box"}]}
    assert find_all('$.all[?match(@.name, "a.*")].name', data) == ["axe"]
    assert find_all('$.all[?search(@.name, "x")].name', data) == ["axe", "box"]
    assert find_all('$.all[?search(@.name, "(?=x)")]', data) == []
    with pytest.raises(TextTooLongError):
        find_all('$[?search(@, "a[ab]{900}c")]', ["ab" * 50_000])
    assert validate_json_path("$.a[?@.b =~ /(a|a)+$/]"), "Python regular expressions are refused"
