"""The order of a client's operations, if the client continues after one of unknown outcome.

Such an operation follows the client's earlier ones. It does not precede the later ones, because it may take
effect at any time.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray


def find_abandoned_operations(client: NDArray[np.int64], is_unknown: NDArray[np.bool_]) -> NDArray[np.bool_]:
    """Return which operations have an unknown outcome, and are not the last of their client.

    The arguments have one entry per operation, in invocation order.
    """
    if not is_unknown.any():
        return is_unknown
    rows = np.flatnonzero(np.isin(client, client[is_unknown]))[::-1]
    is_abandoned = is_unknown.copy()
    is_abandoned[rows[np.unique(client[rows], return_index=True)[1]]] = False
    return is_abandoned
