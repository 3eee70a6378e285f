"""The program under test. `base` is what procedures need of it, and `process` runs it on this machine."""
