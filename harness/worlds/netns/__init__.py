"""The `netns` world: each node is a set of Linux namespaces, created without root.

One helper process (`hub`) creates a user namespace with a bridge, and pyroute2 creates the links. Each node
also has its own temporary directories (`temporary`) and resolver (`resolver`).
"""
