"""A shop whose actions cannot be sent twice, and flows for it in curl, pytest and Playwright."""
