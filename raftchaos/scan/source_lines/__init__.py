"""Takes the stacks and the output of a target, so that a finding can show its line of code.

- `inspector` is the interface, which `process_inspector` and `container_inspector` implement.
- Python and Node.js report their stacks through the files in `hooks`, and `jvm_stacks` asks a JVM.

`raftchaos.scan.procedures.locate` holds the call meanwhile, and `raftchaos.scan.evidence.stacks` picks the line.
"""
