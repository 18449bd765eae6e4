"""Registers, chunks and workers on virtual time."""
