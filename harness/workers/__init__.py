"""The pool of worker processes, local or on Dask, that sweeps, nights, hunts and shrinking use."""
