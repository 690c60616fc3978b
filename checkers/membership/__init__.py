"""Checkers of cluster membership, gossip and service discovery."""
