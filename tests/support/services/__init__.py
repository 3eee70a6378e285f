"""Servers that tests start on loopback as the targets of proxies, probes and faults."""
