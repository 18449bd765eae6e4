"""Keeps a copy of buckets, their settings and the accounts at a target, and takes in what a restore sends."""
