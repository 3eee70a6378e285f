"""The roles of API callers. Each role includes the permissions of those listed before it."""

from enum import StrEnum


class Role(StrEnum):
    """The role of a caller, or the minimum role that a route requires."""

    OPEN = "open"
    """Any caller, including an unauthenticated one."""
    VIEWER = "viewer"
    """A caller who may only read."""
    OPERATOR = "operator"
    """A caller who may also run and stop experiments."""
    ADMIN = "admin"
    """A caller who may also change the cluster and its permissions."""

    def allows(self, required: Role) -> bool:
        """Return whether this role includes the required one."""
        return _RANKS[self] >= _RANKS[required]


_RANKS = {role: rank for rank, role in enumerate(Role)}

ASSIGNABLE_ROLES = tuple(role for role in Role if role is not Role.OPEN)
"""The roles that can be assigned to a caller."""
