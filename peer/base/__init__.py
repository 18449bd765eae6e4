"""What all layers share. It imports none of them. What the client needs, too, is in `atoll.base`.

buffers              page-aligned buffers for chunks, lent as leases by pools with a bound
memory, turns        the machine's budget for buffers and caches; a queue in which users take turns
client_budget        the memory that a peer holds for its clients
short_reads          limits how much a connection reads at once
erasure, isal        the Reed-Solomon code of fragments; the library that computes it fast
failures, logs       unexpected errors; the format of the log
linewriter           appends lines to a shared file or stream without blocking
lanes                the interface by which threads wait for rows that are not cached
requestid            the client's request that a task works for
tasks                cancels tasks and waits for them; waits for a condition
ticks                lets periodic work share its wake-ups
system               the names of `os` and `socket` that differ between builds of Python
accepting            listening sockets
tcpinfo              the kernel's round trips and byte counts of a connection
authorities          trust in the certificate authorities that an operator names
machine              the sockets and the memory that the peers of one machine share
stop_notice          whether load balancers poll, and how long they get to notice a stop
caches, durations    dicts with a limit; histograms
times                the formats of times
denials              warnings about what the Deny statements of a policy leave open
lifecycle_names      S3's names for the fields of lifecycle rules, in errors
sigv4                the arithmetic of AWS's signatures
s3_paging            pages through the listings of other S3 stores
throttling           how long to wait when another S3 store asks for fewer requests
filetimes            a file's own time, in the metadata of its object
stated_md5           a file's MD5, in the metadata of its object
labels               the storage classes that are kept as labels
shapes               types that the API's requests and answers share
pace                 how long work still takes
roundtrips           how far away each member is
bandwidths           rates such as 1MB, as people type and read them
words                names, counts and durations in sentences
remedies             what an operator can do about each health code
rootkey              a new root key, and what root.json and peer.json have in place of secrets
imports              imports the server and commands without garbage collections

jobs/                background work: workers and supervised loops
reports/             the state of the cluster as the records that peers and clients exchange
"""
