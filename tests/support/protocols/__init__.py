"""Encoders, parsers and fake servers for the wire protocols that the proxy understands."""
