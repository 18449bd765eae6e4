"""Who may do what. `Gate.permit` in `gate` decides it for every request, on both ports. Start there.

gate      `Gate.permit`: sender, action, bucket and key -> a `Permit`, the only way to objects and buckets; or Denied
actions   the table of actions: which grant and which ACL allow each, and what policies call it
judge     what a bucket's policy and ACLs say about one request
shares    what a share with people allows
received  the shares that a sender has in a bucket
facts     what the conditions of a policy see of a request
policy    the language of policies: parses one, and finds the statements that apply
vocabulary  the actions, condition keys and variables of AWS and MinIO, and which of them work
identity  the policies of users, groups and keys: parses one, and names the place of a mistake
layers    what those policies say about one request
explanation  whether a request would be allowed, in words
folders   the folders that a sender may list where it may not list the whole bucket
following  where a share link leads after a rename or deletion, judged with the rights of its user
rules     what a bucket's tenant has set: policy, ACL, public access block, object ownership
public    what a bucket's rules open to others, for display
places    compares what policies allow at two places
notice    the buckets whose Deny binds more since this peer was upgraded

May import `peer.accounts`, which finds out who the sender is, and `peer.objects`, which finds only the buckets that a
permit has opened (`peer.objects.callers`).
"""
