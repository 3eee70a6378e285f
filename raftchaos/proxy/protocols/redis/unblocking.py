"""Ends a command that is waiting on the server, such as BLPOP, as a server does when it becomes a replica.

A demoted server answers each blocked client with an UNBLOCKED error and closes its connection. If the proxy did the
same at once, the real server could still hand a job to that client, and the job would be lost. The proxy therefore
half-closes its connection to the server, and keeps relaying replies until the server has closed its side too. Only a
command that has no reply by then gets the error.
"""

from typing import Final

UNBLOCKED_REPLY: Final = (
    b"-UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)\r\n"
)
WAITING_COMMANDS: Final = frozenset(
    {"BLMOVE", "BLMPOP", "BLPOP", "BRPOP", "BRPOPLPUSH", "BZMPOP", "BZPOPMAX", "BZPOPMIN"}
    | {"WAIT", "WAITAOF", "XREAD", "XREADGROUP"}
)
"""The commands that may wait on the server, under the names that they have in statistics."""
BLOCKED_AFTER_SECONDS: Final = 0.05
"""The time without a reply after which such a command counts as blocked. Until then, its reply may be in transit."""
SERVER_CLOSE_TIMEOUT_SECONDS: Final = 2.0
"""The time for which the proxy waits for the server to close. A TLS connection cannot be half-closed, so it takes this
long."""
EMPTY_COMMAND: Final = b"\r\n"
"""An empty line, which the server ignores. The proxy sends it just before it half-closes.

A server drops the unsent replies of a client whose end of stream it reads. It reads from each client once per iteration
of its event loop, and writes replies between iterations. The empty line thus postpones the end of the stream by one
iteration, so that a job that was pushed at the same time is still delivered.
"""
