"""Statistics that a peer collects without numpy: traffic counts, latency histograms and health scores."""
