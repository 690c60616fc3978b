"""Keeps programs working that were written for earlier releases. docs/compatibility.md has the rules."""
