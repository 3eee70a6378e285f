"""Find reasons in the explanation of a task, so that tests can assert on codes and facts instead of wording."""

from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import astuple

from raftchaos.common.schema.reason import BaseReason, NameSample
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.steady_state import ProxyFaultExposure


def reasons_of_type[ReasonT: BaseReason](container: object, reason_type: type[ReasonT]) -> Iterator[ReasonT]:
    """Yield the reasons of a type in an explanation, a reason or a tuple of reasons, at any depth."""
    if isinstance(container, reason_type):
        yield container
    if isinstance(container, Explanation | BaseReason):
        container = astuple(container)
    if isinstance(container, tuple):
        for element in container:
            yield from reasons_of_type(element, reason_type)


def assert_reason(explanation: Explanation, reason_type: type[BaseReason], **facts: Any) -> None:
    """Assert that the explanation contains a reason of this type, at any depth, whose fields have these values."""
    candidates = reasons_of_type(explanation, reason_type)
    assert facts in [{name: getattr(reason, name) for name in facts} for reason in candidates], explanation


def codes(explanation: Explanation) -> list[str]:
    """Return the codes of the top-level reasons."""
    return [reason.code for reason in explanation.reasons]


def about_seconds(seconds: float) -> Any:
    """Return a value that equals all milliseconds which round to these seconds at two significant digits."""
    return pytest.approx(1000 * seconds, abs=50 if seconds < 10 else 500)


def slowed(proxy: str, seconds: float) -> ProxyFaultExposure:
    """Return the exposure to a latency fault on one proxy."""
    return ProxyFaultExposure("latency", NameSample.from_names([proxy]), about_seconds(seconds))
