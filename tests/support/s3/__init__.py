"""Clients of S3, and what they are compared with."""
