"""Sends a restore to the cluster. Start at `sender`.

sender         puts the steps of a restore in order
full_restore   begins and ends the restore of an entire backup
account_steps  sends the accounts
bucket_steps   creates a bucket, and opens it at the end
uploading      sends the objects of a bucket
entries        reads the versions to send, in batches
step_client    sends one step, and retries it
report         counts and prints failures, warnings and remarks
heartbeat      reports progress to the cluster
"""
