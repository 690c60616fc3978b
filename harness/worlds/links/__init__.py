"""Cutting, shaping and resetting the links between nodes."""
