"""The input and the output of the `raftchaos analytics` commands that analyze a series."""
