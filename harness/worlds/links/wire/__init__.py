"""The parsers of the protocols that `links.protocols` recognises, and what they share."""
