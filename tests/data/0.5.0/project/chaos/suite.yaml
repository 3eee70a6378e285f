# The suite of all experiments below this folder. `raftchaos init` never changes this file.
# With `allow: [restartService]`, a run restarts a service that an experiment has left broken, and goes on.
# Any other opt-in is in the experiments that need it.
apiVersion: raftchaos.io/v1
kind: ChaosSuite
metadata:
  name: chaos
spec:
  allow:
  - restartService
  # For a weekly run, remove the # of the next lines, and run `raftchaos suite save` on this folder with --replace.
  # schedule:
  #   cron: "0 5 * * MON"
  #   timeZone: UTC
  # windowSeconds: 7200
