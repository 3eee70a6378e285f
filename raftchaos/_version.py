"""The version of raftchaos. It is defined only here."""

VERSION = "0.6.0"
