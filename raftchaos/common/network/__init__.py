"""Network helpers that know nothing of experiments: addresses, HTTP clients and a Kubernetes API client."""
