"""The settings of buckets and objects, such as ?lifecycle and ?acl.

settings       the settings of buckets: the XML of each entry of `peer.services.bucketsettings.table`
versions       whether a bucket keeps versions; which one a request is about
tagging        tags of objects and buckets
lifecycle      rules by which objects expire
notifications  which events of a bucket's objects are sent to which webhook
locks          object lock: retention and legal hold
policies       the policy of a bucket, and its public access block
cors           which pages of other sites may use a bucket through a browser
website        the XML of a bucket's website
encryption     whether a bucket is encrypted at rest
acls           ACLs of buckets and objects, and who owns objects
unset          settings that Atoll does not have, answered as S3 does when they are not set
"""
