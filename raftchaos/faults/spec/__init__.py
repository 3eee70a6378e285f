"""The faults that an experiment asks for. Nothing here performs I/O or injects a fault.

- `registry` collects the types of `raftchaos.faults.catalog` and `raftchaos.proxy.catalog` by name.
- `catalog_text` describes them for users.
- `resolved` defines a step and its faults as a node receives them.
- `redirect_steps` derives the redirects that steps need.
- `traffic_access` has the safeguards for faults on traffic: the policy for addresses, and the consents.
- `safeguards` names the safeguard that keeps a fault from harming raftchaos itself.
"""
