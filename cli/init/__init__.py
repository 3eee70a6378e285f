"""The options, questions and notes of `raftchaos init`.

`raftchaos.suites.planning` decides what it writes for running services, and `raftchaos.onboarding` for any other.
"""
