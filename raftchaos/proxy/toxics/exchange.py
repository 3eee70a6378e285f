"""An HTTP/1.1 request with its response, as toxics and protocol filters share it."""

from raftchaos.proxy.calls.call import ActiveCall
from raftchaos.proxy.wire.http1 import RequestHead, ResponseHead
from raftchaos.proxy.wire.http1_edits import MessageEditor


class Exchange:
    """A request, its response, and the state that faults keep about them."""

    __slots__ = (
        "call",
        "continue_sent",
        "earlier_head_bytes",
        "editors",
        "head",
        "is_affected",
        "is_in_sample",
        "local_reply",
        "local_reply_at",
        "number",
        "replying_toxic",
        "request_complete",
        "response",
        "started_at",
        "status",
    )

    def __init__(self, number: int, head: RequestHead) -> None:
        self.started_at: float
        """The time at which the request's head was complete."""
        self.is_in_sample: bool | None
        """Whether the request comes from a client that a fault has sampled, that is, chosen to affect.

        The value is None if no fault that samples clients has seen the request. This attribute and `started_at` are not
        initialized here; the code that receives the exchange from the reader sets both.
        """
        self.number = number
        """The position of the request on its connection, starting at 0."""
        self.head = head
        self.earlier_head_bytes = 0
        """The total size of the request heads before this one, since the connection last had no unanswered request."""
        self.request_complete = False
        """Whether the entire request has been read."""
        self.local_reply: bytes | None = None
        """The response that a fault sends in place of the server's. If it is set, the request is not forwarded."""
        self.local_reply_at = 0.0
        """The earliest time at which to send the local reply, or 0 for immediately."""
        self.replying_toxic: object = None
        """The toxic that produced the local reply."""
        self.continue_sent = False
        """Whether the proxy has sent `100 Continue` for a request that gets a local reply."""
        self.response: ResponseHead | None = None
        """The head of the final response, once it is complete."""
        self.status = 0
        """The status that the client receives, or 0 while it is unknown."""
        self.is_affected = False
        """Whether a fault replies to, changes or delays the exchange."""
        self.editors: list[MessageEditor | None] | None = None
        """For each direction, the editor that applies the faults' changes to the message."""
        self.call: ActiveCall | None = None
        """The exchange as a call, or None if calls were not being tracked when it began."""
