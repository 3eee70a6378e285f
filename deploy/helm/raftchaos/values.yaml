# The image of your registry; see docs/guides/kubernetes.md.
image: raftchaos:0.2.0

# Peers that vote. One is enough to try it; three survive the loss of one.
voters: 3

# Operators, of which one acts.
operators: 2

# A privileged peer on every node, which injects faults into pods.
nodes: true
