"""Fault kinds, their values, and their timeline in a history."""
