"""Real API servers on loopback for the client to call."""

from tests.support.api_servers import document, served

__all__ = ["document", "served"]  # fixtures
