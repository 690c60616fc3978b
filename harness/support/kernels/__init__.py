"""Kernels: the checkers' inner loops, which Numba compiles unless the input is small."""
