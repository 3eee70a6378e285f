"""Tests of the names of suites, and of the IDs that follow from them."""

import pytest

from raftchaos.cluster.admission.admission import task_id_problem
from raftchaos.cluster.state_machine.apply.schedules import scheduled_task_id
from raftchaos.common.schema.suite_names import is_suite_name, suite_stem


@pytest.mark.parametrize("name", ["", "/", "shop/", "/nightly", "a/b/c", "../nightly", "shop/suite.yaml", "a" * 64])
def test_an_invalid_name(name: str) -> None:
    assert not is_suite_name(name)


def test_each_suite_has_a_stem_of_its_own_that_fits_into_an_id() -> None:
    long = "a" * 63
    names = ["shop-nightly", "shop/nightly", "a-b/c", "a/b-c", long, f"{long}/{long}", f"{long}/b"]
    stems = [suite_stem(name) for name in names]
    assert all(map(is_suite_name, names))
    assert stems[:2] == ["shop-nightly", "shop.nightly"]
    assert len(set(stems)) == len(names)
    assert not any(task_id_problem(scheduled_task_id(stem, 0)) for stem in stems)
