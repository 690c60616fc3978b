"""Code that several checkers share."""
