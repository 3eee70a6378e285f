"""The HTTP requests that `raftchaos.scan.inputs` declares.

- `requests` sends them, and `content` compares their responses with the usual ones.
- `readiness` waits until a service answers them, and `service` restarts it.
"""
