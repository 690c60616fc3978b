"""Watches call a handler when the result of a query changes: `proconsul watch`, and the key `watches`."""
