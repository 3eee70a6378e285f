"""The built-in checks. Each module defines one as `CHECK`, and `raftchaos.scan.registry` discovers it."""
