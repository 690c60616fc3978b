"""General helpers that both wings use. They know nothing of running a system or of reading its results."""
