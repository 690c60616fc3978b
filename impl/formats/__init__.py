"""Formats that Consul takes from Go: flags, HCL, durations, timestamps, regular expressions and archives."""
