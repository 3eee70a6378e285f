"""Present the result of a scan to people, to CI, and to other tools.

A *scan* injects faults at each call that a service makes to its *dependencies*, and reports each weakness as a
*finding*. `summary` turns its result into a `ScanReport`, which holds all sentences, so that the terminal, the files
and the web console say the same.

- `findings` words the evidence and the fix of a finding. `libraries` lists the settings of known client libraries.
- `workers` words the findings about a worker, and the table of its trials.
- `coverage` words the matrix of requests and dependencies, and what the scan did not reach or touch.
- `html`, `markdown` and `junit` render a `ScanReport`. JSON needs no module of its own.
- `accepted` reads and writes the file of accepted findings.
- `experiments` generates an ordinary experiment that reproduces a finding.

The names of requests, calls and dependencies come from the scanned service, so every format escapes them.
"""
