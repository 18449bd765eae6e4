"""Requests that a peer sends outside its cluster: to webhooks, identity providers and the targets of backups.

guard    which addresses they may reach
webhook  sends a signed POST
"""
