"""Whom an experiment is for, if its submitter only passes it on, as the operator of Kubernetes does."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Final

from msgspec import Meta, field

from raftchaos import limits
from raftchaos.records.record import Record

GROUPS: Final = 200

_Text = Annotated[str, Meta(max_length=limits.CALLER_TEXT)]


class Mandate(Record, frozen=True, omit_defaults=True):
    """It gives no rights: where an experiment touches Kubernetes, this user must be allowed to create
    ChaosOrchestrations, too."""

    user: _Text = ""
    """A user of Kubernetes, as its API server names them; empty: nobody knows who it is."""
    uid: _Text = ""
    groups: Annotated[tuple[_Text, ...], Meta(max_length=GROUPS)] = ()
    extra: Mapping[str, tuple[_Text, ...]] = field(default_factory=dict)
    """What else the API server knows of the user, for those who decide."""
    within: _Text = ""
    """The only namespace that may be reached, if nobody knows the user."""
    spared: tuple[_Text, ...] = ()
    """Namespaces whose pods are left alone."""
