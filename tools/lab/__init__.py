"""The laboratory: it tests and measures Atoll. The product does not import it; `tools.cli.root` only names its commands.

simulators   the group `atoll sim`
sim/         the simulators of registers, whole peers and gossip; figures of the ring
churn/       `atoll sim ring-churn`: hundreds of members with gossip and a ring
chaos/       `atoll chaos`: faults on real processes
bench/       `atoll bench`: load and figures
"""
