"""Access control lists: the policy language and authorization, independent of the cluster.

`policy` parses Consul's rules, and `authority` evaluates them. `impl.features.acl` stores the tokens.
"""
