"""Commands for buckets and objects."""
