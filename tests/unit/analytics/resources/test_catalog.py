"""Tests of reading the catalog of resources, and of dividing a query that has too many series."""

import re
from typing import Any

import promql_parser
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftchaos.analytics.objective_file import read_model
from raftchaos.analytics.resources.catalog import Catalog, ResourceEntry, built_in_entries, select_entries
from raftchaos.analytics.resources.queries import objective_query
from raftchaos.analytics.resources.splitting import part_of, split
from raftchaos.common import limits
from raftchaos.common.errors import InvalidDocument, UsageError
from raftchaos.probes.metrics.promql import add_matchers, find_matchers

ENTRIES = built_in_entries()


@pytest.mark.parametrize("entry", ENTRIES, ids=lambda entry: entry.name)
def test_a_built_in_query_has_room_for_eight_parts(entry: ResourceEntry) -> None:
    query = objective_query(entry, ['instance!~".{10}[0-4].*"'] * 3)
    promql_parser.parse(query)
    assert len(query) <= limits.MAX_PROBE_TEXT_LENGTH


def test_an_entry_of_the_user_replaces_the_built_in_one() -> None:
    catalog = read_model(Catalog, "{resources: [{name: disks, labels: [], expires: a}], skip: [inodes]}", "file")
    entries = {entry.name: entry for entry in select_entries(catalog)}
    assert (entries["disks"].expires, entries["disks"].tested_with) == ("a", None)
    assert len(entries) == len(ENTRIES) - 1


@pytest.mark.parametrize(
    "fields",
    [
        "labels: [], used: a",
        "labels: [], used: a, expires: b",
        "labels: [a-b], expires: c",
        "labels: [], used: a, capacity: -1",
        "labels: [], used: a, capacity: Inf",
    ],
)
def test_an_invalid_entry_is_refused(fields: str) -> None:
    with pytest.raises(InvalidDocument):
        read_model(Catalog, f"resources: [{{name: queue, {fields}}}]", "file")


@pytest.mark.parametrize(
    "fields",
    [{"limits": {"disks": 80}}, {"limits": {"certificates": -1}}, {"limits": {"disk": 0.8}}, {"skip": ["disk"]}],
)
def test_a_wrong_limit_or_name_is_refused(fields: dict[str, Any]) -> None:
    with pytest.raises(UsageError, match="expected"):
        select_entries(Catalog(**fields))


def test_matchers_are_added_to_selectors_only() -> None:
    query = 'max by (pod) (rate(a[5m])) / on (pod) b{c="}"} or {__name__="d"} or e{}'
    expected = 'max by (pod) (rate(a{x="1"}[5m])) / on (pod) b{x="1",c="}"} or {x="1",__name__="d"} or e{x="1"}'
    assert add_matchers(query, ['x="1"']) == expected


def is_selected(labels: dict[str, str], matchers: tuple[str, ...]) -> bool:
    return all(
        bool(re.fullmatch(pattern, labels.get(label, ""))) == (operator == "=~")
        for label, operator, pattern in find_matchers(",".join(matchers))
    )


LABELS = st.dictionaries(st.sampled_from(["namespace", "pod"]), st.text("ab1Z-.é", min_size=1, max_size=5))


@pytest.mark.simulation
@given(st.lists(LABELS, max_size=25), LABELS)
def test_each_series_is_in_exactly_one_small_part(series: list[dict[str, str]], later: dict[str, str]) -> None:
    parts = split(series, 4)
    if parts is not None:
        assert all(sum(is_selected(labels, part) for labels in series) <= 4 for part in parts)
        assert all(sum(is_selected(labels, part) for part in parts) == 1 for labels in (*series, later))


@pytest.mark.simulation
@given(st.lists(LABELS, max_size=25), st.lists(LABELS, max_size=25))
def test_a_part_changes_only_if_it_is_too_large(first: list[dict[str, str]], later: list[dict[str, str]]) -> None:
    earlier = split(first, 4) or []
    assert [part_of(objective_query(ENTRIES[0], part)) for part in earlier] == earlier
    parts = split(later, 4, earlier)
    if parts is not None:
        assert all(sum(is_selected(labels, part) for part in parts) == 1 for labels in (*first, *later))
        for part in earlier:
            assert (part in parts) == (sum(is_selected(labels, part) for labels in later) <= 4)


def test_the_disks_of_a_thousand_hosts_can_be_divided() -> None:
    hosts = [f"10.0.{number // 250}.{number % 250}:9100" for number in range(1000)]
    series = [{"instance": host, "mountpoint": path} for host in hosts for path in ("/", "/boot", "/var")]
    parts = split(series, 400)
    assert parts is not None
    assert max(len(objective_query(ENTRIES[0], part)) for part in parts) <= limits.MAX_PROBE_TEXT_LENGTH
