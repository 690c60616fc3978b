"""The columns of the matrix: the gross defects, and the correct systems and runs that must pass.

A name that starts with `f-` takes effect at the first fault, and one with `h-` at the first heal.
"""

DATA_DEFECTS = {
    "islands": "the nodes never replicate",
    "drop": "every write is acknowledged and dropped",
    "empty": "every read returns nothing",
    "f-drop": "from the first fault on, writes are acknowledged and dropped",
    "f-stuck": "from the first fault on, reads of the last node return the state of that moment",
    "wipe": "all data is lost at the first heal",
}
OUTAGES = {
    "w-refuse": "every write is refused",
    "w-hang": "every write times out",
    "r-refuse": "every read after set-up is refused",
    "r-hang": "every read after set-up times out",
    "mute": "the last node never responds after set-up",
    "h-refuse": "from the first heal on, every write is refused",
    "h-hang": "from the first heal on, every write times out",
    "f-noread": "from the first fault on, every read is refused",
}
SPECIAL_DEFECTS = {
    "cas-false": "every compare-and-set reports a mismatch",
    "f-cas-false": "from the first fault on, every compare-and-set reports a mismatch",
    "grant-all": "every acquire or access succeeds",
    "no-release": "a release is acknowledged, but the lock stays taken",
    "immortal": "leases never expire",
    "no-wake": "a watch always waits to its end",
    "silent": "a watch never delivers anything",
    "null": "every identifier is null",
    "all-alive": "no failure is ever detected",
    "suspect": "a dead member stays suspect",
    "all-failed": "every other member is failed",
    "no-rejoin": "a failed member is never alive again",
    "no-removal": "a removal is acknowledged, but the element or instance stays",
    "no-failover": "a query never leaves its datacenter",
    "far": "every distance is ten times too long",
    "no-abort": "the messages of aborted transactions are delivered",
    "torn": "a commit drops some of its transaction's messages",
    "overshoot": "a group's member resumes one message too far",
    "h-stall": "from the first heal on, a group gets no message of one log",
    "h-one-log": "from the first heal on, one log refuses every send",
    "no-commit": "every commit of a group's positions is refused",
    "no-position": "a group's committed positions are dropped",
    "all-or-none": "no request is served while any node is cut off",
    "h-coded": "from the first heal on, every write is refused with a code",
    "vanish": "for a second after each heal, every read returns nothing",
    "recreate": "from the first heal on, an object is empty until its next `create` brings it back",
    "twice": "every job is done twice",
    "late-twice": "one job is done again, after the worker has caught up",
    "endless": "the worker needs minutes to catch up",
}
DEFECTS = DATA_DEFECTS | OUTAGES | SPECIAL_DEFECTS

AWKWARD = {
    "slow": "each request takes 0.2 to 0.4 seconds",
    "one-client": "the run has one client",
    "one-node": "the run has one node, which is killed",
    "low-rate": "the run makes three operations a second",
    "kills": "nodes are killed instead of cut off",
}
CONTROLS = AWKWARD | {
    "correct": "a correct system",
    "lag": "all nodes but the first serve reads that are a second old",
    "backlog": "the worker needs longer than the time to recover, but makes steady progress",
}

OF_WRITES = "drop f-drop wipe w-refuse w-hang h-refuse h-hang"
OF_READS = "empty f-stuck r-refuse r-hang f-noread"
