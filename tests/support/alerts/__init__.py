"""Clusters for the tests of alerts.

cluster   reports that a test chooses, and the faults and messages that follow
site      peers with real polls and alerts, in virtual time
machines  real machines, and what their webhook was told
"""
