"""A node's disk as a FUSE file system, and its faults."""
