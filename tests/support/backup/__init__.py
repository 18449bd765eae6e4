"""Backups and their targets."""
