"""Runs and nights as pytest tests."""
