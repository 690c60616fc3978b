"""Linearizability checking: zones for registers, monitors for other data types, and a search for any
model."""
