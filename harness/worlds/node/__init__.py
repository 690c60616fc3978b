"""The init process of a real node. It runs with the standard library alone."""
