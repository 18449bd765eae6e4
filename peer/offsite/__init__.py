"""What lies at the target of a backup. It knows no cluster, so that a restore needs only the target.

store, opening       what a backup needs of a target; the store for an address
folder_store         a target that is a folder
s3_store, s3_requests, s3_faults    a target in an S3 store; its requests; what its refusals mean
ciphers              the age format
"""
