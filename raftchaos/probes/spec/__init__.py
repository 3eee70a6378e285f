"""The probes and loads that an experiment asks for. Nothing here performs I/O.

- `application` declares the requests and the login of an application, which experiments and scans both use.
- `destructive_requests` recognizes the dangerous requests.
- `load_parameters` and `write_audit` declare a load and its audit.
- `resolved` defines probes and loads as a node receives them.
- `check_schedule` and `load_schedule` compute when checks and requests are due.
"""
