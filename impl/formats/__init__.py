"""Formats that Consul takes from Go: HCL, durations, timestamps, regular expressions and archives."""
