"""The parts of `checkers.invariant`: what a history has, its violations, and their descriptions."""
