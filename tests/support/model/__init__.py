"""The model test: random sequences of ordinary actions on real peers, held to eight laws (docs/internals/testing.md).

reference   what the cluster should hold and allow; start here
steps/      the actions: each acts on the cluster, judges the answer, and updates the reference
run         one sequence: a cluster, its reference, and what steps share
laws        the comparisons after each step and at the end
sight       every sender tries every way in
machine     draws sequences with Hypothesis, and shrinks one that fails
cluster     the real peers, through HTTP and the commands
peer        a peer with a shifted clock and a quick backup
slow_target a backup's folder that is slow for some keys
cutting     cuts a command after its n-th request
routes      the step for each route that changes something, or why it has none
"""
