"""Previews, made by real child processes."""
