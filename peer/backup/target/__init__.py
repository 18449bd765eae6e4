"""What lies at the target of a backup. It knows no cluster, so that a restore needs only the target.

names                the folder of a key, and the names of its files; start here
folders              a key's versions at any time, and what may be pruned
listings             the same in bounded memory, for a key with many files
records              the bytes of records; reading records and contents with every check
marks                whose backup it is, which cluster writes it, the keep, claims
serials              how far that cluster has written it
snapshots            whether and how it has changed since a restore
interruptions        the times of which it may lack states
inventory            the list of a target's files
inventory_check      which of them it has lost
store, opening       what a backup needs of a target; the store for an address
folder_store         a target that is a folder
batches              gathers its files, to sync them together
s3_store, s3_requests, s3_faults    a target in an S3 store; its requests; what its refusals mean
s3_past              an S3 target as it was at an earlier time
escaping             other names for those that a target would not list
ciphers, age_writer  the age format; a faster writer for its usual keys
"""
