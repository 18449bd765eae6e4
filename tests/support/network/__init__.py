"""Gossip, calls between peers, and TLS."""
