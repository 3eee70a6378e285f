"""The user on whose behalf an intermediary, such as the Kubernetes operator, submits an experiment."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Final

from msgspec import Meta, field

from raftchaos import limits
from raftchaos.records.record import Record

MAX_GROUPS: Final = 200

_Text = Annotated[str, Meta(max_length=limits.MAX_CALLER_LENGTH)]


class Impersonation(Record, frozen=True, omit_defaults=True):
    """The Kubernetes identity behind an experiment.

    The identity only restricts an experiment and never grants rights. In every namespace that the experiment affects,
    this user must also be allowed to create ChaosOrchestrations.
    """

    user: _Text = ""
    """The user's name according to the Kubernetes API server, or "" if the user is unknown."""
    uid: _Text = ""
    groups: Annotated[tuple[_Text, ...], Meta(max_length=MAX_GROUPS)] = ()
    extra: Mapping[str, tuple[_Text, ...]] = field(default_factory=dict)
    """The additional attributes that the API server has for the user, which authorizers may consult."""
    within: _Text = ""
    """If the user is unknown, the experiment may affect only this namespace."""
    spared: tuple[_Text, ...] = ()
    """The namespaces whose pods must not be affected."""
