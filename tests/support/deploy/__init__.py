"""Containers, systemd and proxies."""
