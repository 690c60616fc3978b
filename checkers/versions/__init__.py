"""Checkers for reads that may be stale, based on the order of versions: sessions, servers, staleness,
watches."""
