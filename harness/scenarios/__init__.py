"""Scenarios describe a run as data. This package records, reads, prints and replays them in every world."""
