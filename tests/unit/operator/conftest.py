"""The fixtures of the tests of the operator."""

from tests.support.api_servers import served

__all__ = ["served"]  # fixtures
