"""The quorum of a cluster, which both the API and the interface of the replicated log report."""

from raftchaos.common.schema.api_body import ApiObject


class Quorum(ApiObject, frozen=True, omit_defaults=True):
    """The voters of the cluster, and which of them the responding peer can reach."""

    voters: tuple[str, ...]
    """The sorted names of all voters."""
    reachable: tuple[str, ...]
    """The sorted names of the voters with a live connection, including the peer itself if it is a voter."""
    has_quorum: bool
    """Whether a majority of the voters is reachable, not recovering, and has disk space."""
    missing: int
    """The number of additional voters that are needed for a majority, or 0 if a majority is reachable."""
    recovering: tuple[str, ...] = ()
    """The reachable voters that do not count yet, because they were restored or have moved, and have not caught up."""
    disk_full: tuple[str, ...] = ()
    """The reachable members that do not count because their disk is full. The responding peer may be one of them."""
    moved: tuple[str, ...] = ()
    """Those of `recovering` that have a new address. They may be copies, but are not known to have lost data."""

    @property
    def restored(self) -> tuple[str, ...]:
        """The recovering voters whose data directory is known to be a copy, or to be rolled back."""
        return tuple(name for name in self.recovering if name not in self.moved)

    @property
    def available(self) -> tuple[str, ...]:
        """The reachable voters that can vote, and so count toward a majority."""
        return tuple(name for name in self.reachable if name not in self.recovering and name not in self.disk_full)
