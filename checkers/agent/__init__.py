"""Checkers of a Consul agent's local state and caches, written from Consul's documentation."""
