"""Explains the Raft invariants that the simulator checks, for a reader who does not know Raft."""

RULES = {
    "One Vote": "A server has one vote in a term. Otherwise two candidates could both get a majority.",
    "Stable Vote": "A running server never returns to an earlier term, and never changes its vote in a term.",
    "Answered Terms Stay": "A server that has answered a leader must not restart in an earlier term.",
    "Election Quorum": "A leader needs the votes of a majority.",
    "Election Safety": "A term has at most one leader. Two leaders could commit different entries.",
    "Leader Append-Only": "A leader never replaces or drops an entry of its log.",
    "Leader Completeness": "A leader must have every committed entry, since its log overwrites the others.",
    "Log Matching": "If two logs have an entry with the same index and term, they are equal up to it.",
    "Acknowledged Entries Stay": "A server must keep every entry that it has acknowledged to the leader.",
    "Commit Quorum": "A leader commits only an entry of its own term that a majority has on disk.",
    "Monotonic Commit": "A running server never takes back a commit.",
    "State Machine Safety": "All servers must apply the same entries in the same order.",
    "Equal States": "Servers that have applied the same entries must have the same data.",
    "Latest Configuration": "A server must use the newest list of voters in its log.",
    "Read Quorum": "A leader must hear from a majority before a consistent read, since it may be deposed.",
    "Verified Reads": "A server must confirm that it leads before it answers a read that may not be stale.",
    "Linearizable Read": "A read must see every entry that was committed before it began.",
    "Lease Quorum": "A leader may rely on its lease only if a majority has answered it recently.",
    "Leader Lease": "No other leader may be elected while a leader's lease is valid.",
    "Lease Reads": "A leader that answers reads under a lease must have applied all earlier terms' commits.",
}
