"""Accounts and authentication. Start at `principal`.

Every record is a register, so any peer can serve any account. Reading or changing one may raise Unavailable. A page of
results may be short or empty although more follow.

A *tenant* owns buckets, which its users share. An access key may be limited by *grants* (read or write on a prefix) and
by policies. The policies of a user, a key or a temporary key each form a *layer*. A key with policies is the *maker* of
the keys and links that it creates, and limits them too. A *given* key has an id and secret that an operator chose. A
*link* admits anybody with its token; a *share* admits a user or group. *Sealed* means encrypted under the cluster key,
and a *mark* is a hash or HMAC that is stored in place of a value.

principal     the sender of a request, and its grants
credentials   finds the principal of a header, access key or token
fresh         caches records for a few seconds
tenants, users, groups, keys, links, shares   create, find and change these
applications  finds or creates the user behind the keys for one bucket
key_use       the day on which each access key was last used
local_notes   stores that, and the peer's journal, without waking a disk
policies      stores policies, and builds a sender's layers
builtin       the policies that every tenant has
named_records  the base class of policies and groups
providers     OpenID Connect providers, and their mapping rules
applied       tracks what `atoll apply` has applied
removal       deletes tenants, and users with their personal tenants
machine       root access for whoever can read the cluster key
tokens        maps session and link tokens to row keys
intake        enforces the size limit of upload links
sweep         the worker that removes expired records
names         validates names and e-mail addresses, and keeps them unique
finding       substring search for users and tenants
audit         the audit log
wording       renders audit rows as sentences
networks      a request's source network
passes        short-lived credentials for the web UI and downloads
temporary     temporary (STS) keys
sealing       encrypts secrets that peers must be able to read again
schema        the API's types for users, tenants, keys and groups
records       the stored records
tables        their row keys
service       wires these parts together
signin/       passwords, second factors, sessions, registration
mail/         sends mails and codes
quotas/       usage and its limits
"""
