"""Authorization. `Gate.permit` in `gate` decides every request, on the S3 port and in the API. Start there.

The *sender* is a request's principal, and an `Ask` is its authorization request. A bucket's *rights*, or *rules*, are
its policy, ACL, public access block and object ownership. A permit *opens* its bucket: `peer.objects` finds no other
bucket for the running request (`peer.objects.callers`). `peer.identity.accounts` authenticates, and defines grants, layers
and shares.

gate         issues a `Permit`, the only way to objects and buckets, or raises Denied
restarts     starts a request, or the rest of a bulk deletion, again after the bucket has changed
actions      the table of actions: the grant and ACL that allow each, and its name in policies
judge        evaluates a bucket's policy and ACLs for one request
shares       what a share allows
received     finds a sender's shares in a bucket
facts        a request's values for condition keys
policy       parses and evaluates the policy language
vocabulary   the actions, condition keys and variables of AWS and MinIO, and which are supported
identity     parses the policies of users, groups and keys
layers       evaluates those policies for one request
explanation  simulates a request for `Gate.explain`
folders      the folders that a sender may list if it may not list the whole bucket
following    updates links and shares after a rename or deletion
share_ids    ties links and shares to their files
shared_folders  deletes and restores the markers of shared folders
rules        reads a bucket's rights
public       summarises a bucket's public access, for display
places       compares what policies allow at two locations
notice       warns of Deny statements whose scope an upgrade has widened
"""
