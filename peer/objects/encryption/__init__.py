"""Encryption at rest. Start at `ciphers`.

ciphers      how the bytes of an encrypted bucket are encrypted
masters      the master keys, which seal the keys of buckets
bucketkeys   makes, opens, reseals and removes the keys of buckets
rekeying     encrypts stored bytes with another key
backfill     encrypts what a bucket held before it was encrypted
customer     objects that are encrypted with a key of the client (SSE-C)
blocking     whether a bucket takes objects under keys of clients
"""
