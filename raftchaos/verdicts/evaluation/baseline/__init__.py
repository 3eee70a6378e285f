"""The baseline: what a service did before the first fault, with which its later behavior is compared.

- `responses`: what the good responses to probes and loads looked like, and how long they took.
- `statuses`: which HTTP redirects and client errors in the traffic through a proxy count as failures.
- `call_attribution`: how many calls a request makes to each dependency, as distinct from background traffic.
"""
