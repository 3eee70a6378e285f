"""HTTP requests: `sources` and `openapi` declare them, `requests` sends them, and `readiness` awaits a service."""
