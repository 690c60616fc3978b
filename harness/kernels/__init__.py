"""The cache of compiled Numba functions."""
