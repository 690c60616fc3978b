"""The `netns` world: each node is a set of Linux namespaces, created without root."""
