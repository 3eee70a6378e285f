"""Tests of the comparison of responses."""

from raftchaos.common.records.record import to_plain
from raftchaos.scan.model.content import WHOLE_BODY, Content, StableContent
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind

STABLE = StableContent.of(
    map(Content.of, ['{"id": 1, "tags": ["a", "b"], "plan": "pro"}', '{"id": 2, "tags": ["b", "a"], "plan": "pro"}'])
)


def test_what_varies_between_normal_responses_is_no_difference() -> None:
    assert not STABLE.differences(Content.of('{"id": 3, "tags": ["b", "a"], "plan": "pro"}'))


def test_changed_missing_and_added_values_are_told_apart() -> None:
    content = Content.of('{"id": null, "tags": [], "plan": "free", "degraded": true}')
    assert STABLE.changed_in(content) == ("$.plan",)
    assert STABLE.missing_from(content) == ("$.id", "$.tags[*]")
    assert STABLE.added_in(content) == ("$.degraded",)


def test_a_body_that_is_not_json_is_one_value() -> None:
    assert StableContent.of([Content.of("<p>tea")]).differences(Content.of("<p>")) == (WHOLE_BODY,)


def test_the_content_of_an_outcome_reaches_no_report() -> None:
    plain = Outcome(OutcomeKind.GOOD, 200)
    outcome = plain.with_content(Content.of('{"token": "secret"}'))
    assert list(outcome.content.hashes) == ["$.token"]
    assert to_plain(outcome) == to_plain(plain)
    assert not plain.content.hashes
