"""Usage and its limits. Start at `usage`.

usage         the usage of buckets and users, summed over all peers
counting      the worker that counts the bytes and objects in this peer's rows
enforcement   keeps buckets, tenants and users within their limits
reports       usage with names and limits, for display
"""
