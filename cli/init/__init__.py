"""The options, questions and notes of `raftchaos init`. `raftchaos.onboarding` decides what it writes."""
