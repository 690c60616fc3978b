"""The agent's log, its log stream, and metric samples."""
