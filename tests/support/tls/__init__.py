"""Keys and certificates for tests."""
