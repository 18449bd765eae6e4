"""Usage and its limits. Start at `usage`.

usage         what buckets and users hold, added up over all peers
counting      the worker that counts what this peer's rows hold
enforcement   keeps buckets, tenants and users within their limits
reports       usage with names and limits, for display
"""
