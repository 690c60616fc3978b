"""Capacity for parallel work: cores, memory and Dask workers."""
