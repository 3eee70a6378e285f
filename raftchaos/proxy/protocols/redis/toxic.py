"""The hooks, beyond `Toxic.refuse`, through which the Redis filter consults a fault."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from raftchaos.proxy.protocols.redis.codec import RedisCommand
from raftchaos.proxy.toxics.toxic import Toxic

ReplyRewrite = Callable[[bytes], bytes]
"""A function that takes a complete reply of the server, and returns the reply to send to the client."""


class ServerQuery(NamedTuple):
    """A command that the proxy itself sends on a client's connection. The client does not see the reply."""

    command: bytes
    on_reply: Callable[[bytes], None]


class RedisToxic(Toxic):
    """The state and behavior of one fault on one Redis connection. The default hooks do nothing."""

    __slots__ = ()

    @property
    def has_queries(self) -> bool:
        """Whether the fault wants to ask the server something before it judges the commands of this connection."""
        return False

    def take_queries(self) -> Sequence[ServerQuery]:
        """Return the queries to send now. Afterward, `has_queries` is false."""
        return ()

    @property
    def refuses_all_writes(self) -> bool:
        """Whether no write passes, so that a script that fails within a transaction cannot leave it half done."""
        return False

    def intercept_script(self, request: RedisCommand, *, can_run_read_only: bool) -> bytes | ReplyRewrite | None:
        """Decide about a script that may write, and that `refuse` has let through.

        Returns:
            An error to send in place of the server; or the rewrite of the reply, if the server is to run the script
            read-only; or None to forward the command unchanged.
        """
        return None

    def hides_key(self, request: RedisCommand) -> bool:
        """Return whether a command must not find its key."""
        return False

    def reports_conflict(self, watched_key: str) -> bool:
        """Return whether the current EXEC must fail as if a key that its client watches had changed."""
        return False

    def unblock(self, name: str) -> bytes | None:
        """Return the error that ends a blocked command with this lowercase name, or None to let it wait."""
        return None
