"""The settings of buckets, each described once. Start at `table`.

    table      every setting: its name, type, check, actions, and where it is stored
    setting    what an entry of the table is, and how it is read and changed
    places     where settings are stored: in the bucket's record, among its rights, in a register
    policies   checks a policy, and resolves its principals
    cors       CORS rules: their check, and which requests they allow
    website    a website's documents and redirects: their check, and which rule applies
    rules      the JSON of lifecycle and notification rules

`peer.gateway.api.data.settings` and `peer.gateway.s3.subresources.settings` make their routes and operations from the
table. The command line and the page use those routes. May import `peer.identity.access`, `peer.services.notifications` and
everything below them.
"""
