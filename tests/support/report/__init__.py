"""Sample reports for tests."""
