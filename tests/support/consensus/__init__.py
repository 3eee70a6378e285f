"""Clusters of Raft replicas for tests."""
