"""The speed targets, each measured against an earlier release or a peer. See `__main__`."""
