"""`atoll bench`: a load generator that uses little CPU, and the figures that a release must reach.

Start at `workloads.py` (what is measured) and `figures.py` (what it should reach). `wire.py` is one HTTP connection.
`load.py` runs many clients on such connections in closed loops, `blocking.py` does the same for large bodies on threads.
`floor.py` measures what the machine itself can do, in the same run. The bench uses only the public HTTP API and the S3 port
of peers. `tools.dev.cluster` starts a temporary cluster for `--start`.
"""
