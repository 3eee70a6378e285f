"""The autopilot: the rules by which the leader keeps the wanted number of voters, and removes failed observers.

The name and the idea come from Consul and Nomad. The rules are pure functions. `leader.members.autopilot` gathers
their input and makes the changes, and "Members" in `cluster/DESIGN.md` gives the reasons.

- `members`: what the leader knows about each member.
- `voters`: which member to promote or demote next.
- `failed_nodes`: which failed nodes are removed, whose name a new host may take, and who may rejoin.
- `wording`: the sentences for the changes.
"""
