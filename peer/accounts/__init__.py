"""Accounts: who sends a request, and what the sender may do. All records are registers, so every peer can serve every
account.

principal     the sender of a request, and what it may do: start here
builtin       the policies that every tenant has
credentials   finds the principal of a header, access key or token
fresh         caches records of accounts for a few seconds
tenants       the owners of buckets
users         the people who can sign in
keys          access keys, for programs
policies      the policies of tenants, and the layers that they make for a sender
groups        users who share policies
shelf         what policies and groups have in common
providers     the issuers of OpenID Connect, and their rules
applied       what the cluster has applied of the files of `atoll apply`
removal       deletes tenants, and users with their own tenants
machine       the pass by which a peer's machine acts as the root key
tokens        the keys of sessions and links by their tokens
links         share links, for people without an account
intake        how much a link that receives files has taken
shares        shares with users and groups
sweep         the worker that removes expired records
names         names and e-mail addresses, each of which belongs to one owner
finding       finds users and tenants by a part of their names
audit         the log of who changed what, and from where
wording       the rows of that log as sentences
networks      the network from which a request comes
passes        short-lived credentials, for pages and downloads
temporary     temporary keys, which no peer stores
sealing       encrypts secrets that peers must be able to read again
schema        the fields of users, tenants, keys and groups, from which the API and `atoll apply` derive
records       what is stored
tables        where it is stored
service       creates all of this for one peer
signin/       passwords, second factors, sessions, registration
mail/         sends mails and codes
quotas/       usage and its limits
"""
