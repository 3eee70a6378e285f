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
  # To let the cluster run the suite every week, remove the # of the next lines, and repeat `raftchaos suite save`.
  # schedule:
  #   cron: "0 5 * * MON"
  #   timeZone: UTC
  # windowSeconds: 7200
