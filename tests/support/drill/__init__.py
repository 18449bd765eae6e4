"""The drill: breaks a real cluster, checks each answer of status by trying, and does what status advises.

run       a case from start to end; start reading here
faults    what can break, and what an impatient operator does first
trials    tries what status says
operator  does the steps of advice
rig       machines with disks, a network, a backup and alerts
hasty     `atoll` on such a machine, with short timers
"""
