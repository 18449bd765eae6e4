"""Clusters as status sees them."""
