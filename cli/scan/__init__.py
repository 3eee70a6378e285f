"""The options, saved settings and files of `raftchaos scan`."""
