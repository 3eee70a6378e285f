"""The code that fixes a finding in a particular client library. A check itself states only a general principle.

- `model` has the types, and `python`, `node` and `java` have the libraries and the advice of each runtime.
- `catalog` identifies the libraries behind a finding, and adds their advice to it.

Every piece has a sample on the real library, into which a test pastes the code that the scan has printed.
"""
