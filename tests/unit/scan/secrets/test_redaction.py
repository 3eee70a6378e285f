"""Tests of the strings that a source line may show."""

from raftchaos.scan.secrets.redaction import Redactor


def test_a_source_line_shows_only_the_strings_that_name_a_known_field_and_are_no_secret() -> None:
    line = """user.save(update_fields=["avatars", 'rank', "slug"], key="hunter", note="rank me")"""

    shown = Redactor(["slug"]).source_line(line, {"avatars", "rank", "slug"})

    assert shown == """user.save(update_fields=["avatars", 'rank', "…"], key="…", note="…")"""
