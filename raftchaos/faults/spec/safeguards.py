"""The safeguard that keeps a fault from harming raftchaos itself, and the hint on how to switch it off."""

from typing import Final

SELF_HARM: Final = "selfHarm"
"""The name of the safeguard that keeps faults from harming the peer itself.

It rejects:

- faults that would cut the peer off from its cluster or from the loopback interface,
- faults that would fill the root file system, or a file system that holds the peer's data or logs.

It also makes a network fault that names no port spare the peers' own traffic.
"""
DISABLE_SAFEGUARD_HINT: Final = (
    f"set `safety: {{disableSafeguards: [{SELF_HARM}]}}` (or pass `--disable-safeguard {SELF_HARM}`) if "
    "this is intended"
)
