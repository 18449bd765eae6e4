"""Fuzzers for Atoll's own parsers (docs/internals/testing.md, Fuzzers).

target      what a target is, what counts as a refusal, and mutations
documents   targets: the reader, the API's bodies, policies, S3's XML
requests    targets: chunked bodies, signatures, ranges
stored      targets: records, the backup's names
__main__    runs one target under atheris
"""
