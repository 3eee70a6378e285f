"""Tests of the names of suites, and of the IDs that follow from them."""

import pytest

from raftchaos.common.schema.suite_names import is_suite_name, suite_stem


@pytest.mark.parametrize("name", ["", "/", "shop/", "/nightly", "a/b/c", "../nightly", "shop/suite.yaml", "a" * 64])
def test_an_invalid_name(name: str) -> None:
    assert not is_suite_name(name)


def test_each_suite_has_a_stem_of_its_own_that_is_no_longer_than_a_bare_name() -> None:
    long = "a" * 63
    names = ["shop-nightly", "shop/nightly", "a-b/c", "a/b-c", long, f"{long}/{long}", f"{long}/b"]
    stems = [suite_stem(name) for name in names]
    assert all(map(is_suite_name, names))
    assert stems[:2] == ["shop-nightly", "shop.nightly"]
    assert len(set(stems)) == len(names)
    assert max(map(len, stems)) == len(long)
