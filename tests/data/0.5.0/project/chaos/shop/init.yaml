# The options that `raftchaos init --all` applies when it writes experiments for a service.
# After a change, `init --all --force` applies them to the experiments that exist.
shop:
  optional:
  - cache
