"""`atoll bench`: a load generator that uses little CPU, and the figures that a release must reach.

Start at `workloads.py` (what is measured) and `figures.py` (what it should reach). `sources.py` makes the requests and
judges their answers, which `wire.py` parses. `load.py` runs sources on an event loop, `blocking.py` large ones on threads.
`floor.py` measures what the machine itself can do, in the same run. The bench uses only the public HTTP API and the S3 port
of peers. `tools.dev.cluster` starts a temporary cluster for `--start`.
"""
