"""Judges the state of the cluster, and tells the operator.

status/  what a peer knows and reports of the cluster
alerts/  sends messages about faults
"""
