"""Encryption at rest. Start at `ciphers`.

ciphers      how the bytes of an encrypted bucket are encrypted
masters      the master keys, which seal the keys of buckets
bucketkeys   creates, unseals, reseals and deletes the keys of buckets
rekeying     encrypts stored bytes with another key
backfill     encrypts what a bucket held before it was encrypted
customer     customer-provided keys (SSE-C)
blocking     whether a bucket accepts SSE-C objects
"""
