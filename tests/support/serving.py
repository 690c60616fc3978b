"""A store under `splitbrain serve`."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from splitbrain.harness.reading.index.serve import StoreServer


@contextmanager
def served(root: Path) -> Iterator[str]:
    """The address that the command prints."""
    with StoreServer(root, port=0) as serving:
        thread = threading.Thread(target=serving.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield serving.url
        finally:
            serving.shutdown()
            thread.join()
