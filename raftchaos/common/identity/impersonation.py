"""The user on whose behalf an intermediary, such as the Kubernetes operator, submits an experiment."""

from collections.abc import Mapping
from typing import Annotated, Final

from msgspec import Meta, field

from raftchaos.common import limits
from raftchaos.common.records.record import Count, Record

MAX_GROUPS: Final = 200

_Text = Annotated[str, Meta(max_length=limits.MAX_CALLER_LENGTH)]


class Confinement(Record, frozen=True, omit_defaults=True):
    """The bounds of the experiments that the leader plans for a user, which the intermediary never sees."""

    namespaces: tuple[_Text, ...]
    """The namespaces in which the intermediary has checked the user's rights. "" stands for all, and for the nodes."""
    max_nodes: Count | None = None
    """The highest `safety.maxNodes` of an experiment, or None for no limit. `max_pods` is the same for `maxPods`."""
    max_pods: Count | None = None


class Impersonation(Record, frozen=True, omit_defaults=True):
    """The Kubernetes user on whose behalf an experiment was submitted.

    This identity can only restrict an experiment, and never grants it additional rights. The user must be allowed to
    create ChaosOrchestration resources (experiments) in every namespace that the experiment affects.
    """

    user: _Text = ""
    """The user's name according to the Kubernetes API server, or "" if the user is unknown."""
    uid: _Text = ""
    groups: Annotated[tuple[_Text, ...], Meta(max_length=MAX_GROUPS)] = ()
    extra: Mapping[str, tuple[_Text, ...]] = field(default_factory=dict)
    """The API server's additional attributes for the user. Kubernetes authorizers may consult them."""
    allowed_namespace: _Text = ""
    """The only namespace that the experiment may affect, or "" for no such limit. Set only if the user is unknown."""
    protected_namespaces: tuple[_Text, ...] = ()
    """The protected namespaces, whose pods the experiment must not affect."""
    confinement: Confinement | None = None
    """The further bounds of a suite with planned cells, or None if the intermediary has seen every experiment."""
    is_cluster_wide: bool = False
    """Whether the user has saved the experiment directly, with rights in all namespaces. Only their end stops it."""


def restricting(impersonation: Impersonation | None) -> Impersonation | None:
    """Return a user whose rights bound what an experiment may affect and speak for, or None if there are no bounds."""
    return None if impersonation is None or impersonation.is_cluster_wide else impersonation
