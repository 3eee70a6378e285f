"""The statistics of one kind of command or query, as the API and the reports show them."""

from raftchaos.common.schema.api_body import ApiObject


class OperationView(ApiObject, frozen=True):
    """Statistics of one kind of command or query that clients sent through a proxy to a database or broker."""

    proxy: str
    """The name of the proxy, or `other` for the total of all operations beyond the tracking limit."""
    name: str
    """The operation without its values, such as `GET` or `update orders`."""
    requests: int
    failed: int
    """The number of requests that got an error or no response."""
    p50: float | None
    """The median latency of the answered requests in milliseconds, or null if none was answered."""
    p95: float | None
    p99: float | None
