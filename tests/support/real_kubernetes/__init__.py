"""Drivers for a real Kubernetes API server, and for a single-node cluster that runs pods."""
