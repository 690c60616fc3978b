"""The Consul version that this agent reports."""

VERSION = "1.15.4"
"""The version of Consul whose API is implemented."""
