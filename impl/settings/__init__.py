"""Builds an `AgentConfig` from flags and configuration files."""
