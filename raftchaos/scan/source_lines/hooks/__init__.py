"""The files that a scanned service loads, so that it can report its stacks. `process_inspector` has the protocol.

They run in the service's own runtime, which may be old and has none of raftchaos' packages.
"""
