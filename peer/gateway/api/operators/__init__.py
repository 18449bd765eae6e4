"""The cluster's state, ring, keys and backups.

health      /health, /ready, /metrics, /ca.pem
cluster     views of the cluster
admin       handlers for changes of the ring and commands to workers
rootkey     /v1/root-key
clusterkey  /v1/cluster/key/rotate
backups     /v1/backups
omissions   the note about buckets without a backup
events      /v1/events
encryption  /v1/cluster/encryption
restore     /v1/restore
targets     /v1/targets: webhooks that buckets may notify
audit       /v1/audit
trace       /v1/trace
dev         /v1/dev: fault injection
"""
