"""Tests of the rule that a generated file is replaced only if it is unchanged."""

from pathlib import Path

import pytest

from raftchaos.common.errors import DataCorrupt
from raftchaos.common.system.generated_files import MANIFEST_NAME, GeneratedFiles, UserChange


def generate(file: Path, text: str) -> list[UserChange]:
    generated = GeneratedFiles(file.parent)
    generated.write(file, text)
    return [kept.change for kept in generated.kept]


@pytest.fixture
def file(tmp_path: Path) -> Path:
    generate(tmp_path / "rules.yml", "first\n")
    return tmp_path / "rules.yml"


def test_an_unchanged_file_is_replaced_even_with_the_line_ends_of_windows(file: Path) -> None:
    file.write_bytes(b"first\r\n")
    assert generate(file, "second\n") == []
    assert file.read_text() == "second\n"


def test_an_edited_file_stays_until_the_user_takes_its_new_version(file: Path) -> None:
    file.write_text("mine\n")
    assert generate(file, "second\n") == generate(file, "second\n") == [UserChange.EDITED]
    assert file.read_text() == "mine\n"
    Path(f"{file}.generated").rename(file)
    assert generate(file, "third\n") == []


def test_a_file_without_a_digest_is_adopted_only_if_it_has_the_new_text(file: Path) -> None:
    manifest = file.with_name(MANIFEST_NAME)
    manifest.unlink()
    assert generate(file, "second\n") == [UserChange.UNKNOWN]
    manifest.unlink()
    assert generate(file, "first\n") == generate(file, "second\n") == []
    assert set(file.parent.iterdir()) == {file, manifest}


def test_a_damaged_manifest_stops_all_writing(file: Path) -> None:
    file.with_name(MANIFEST_NAME).write_text("<<<<<<< HEAD")
    with pytest.raises(DataCorrupt, match=MANIFEST_NAME):
        generate(file, "second\n")
