"""Watches: notifications of changes to the keys and key prefixes of a table.

To miss no change, read and register without an `await` in between:

    while True:
        answer, seen = store.run_query_tracking_reads(query)
        if ...: return answer
        changed = asyncio.Event()
        watches = [register(name, changed.set) for register, name in seen]
        await changed.wait()
        for watch in watches: watch.cancel()

The cost of a change depends on the key's length and on the watches that it wakes, not on the total number of
watches. Key watches are looked up by the key, and prefix watches by each of the key's prefixes. A long key
has too many prefixes to copy, so it is compared with each watched prefix instead.
"""

from __future__ import annotations

import bisect
from collections.abc import Callable, Iterable, Sequence
from operator import itemgetter

LONG_KEY = 1024
"""The key length above which the watched prefixes are scanned instead of looked up."""


class Watch:
    """A callback that is registered for changes to one key or key prefix, until `cancel` is called.
    Watches are compared by identity."""

    def __init__(self, registry: dict[str, dict[Watch, None]], name: str, wake: Callable[[], None]) -> None:
        """Register the watch. Callers use `WatchRegistry.watch_key` or `WatchRegistry.watch_prefix`
        instead."""
        self._registry = registry
        self._name = name
        self._wake: Callable[[], None] | None = wake
        registry.setdefault(name, {})[self] = None

    def wake(self) -> None:
        if self._wake is not None:
            self._wake()

    def cancel(self) -> None:
        """Unregister the watch. Further calls do nothing."""
        if self._wake is None:
            return
        self._wake = None
        waiting = self._registry[self._name]
        del waiting[self]
        if not waiting:
            del self._registry[self._name]


class WatchRegistry:
    """The set of watches that are registered on the keys and key prefixes of one table.

    A watch's `wake` callback runs once after each command that touches its key or prefix, and once after each
    snapshot restore. The callback may register and cancel watches. It must not raise an exception, apply a
    command or restore a snapshot.

    Watches are woken in the order in which their keys were touched. The watches on one key are woken in the
    order of their registration.
    """

    def __init__(self, touched: dict[Watch, None]) -> None:
        """Create an empty registry.

        `touched` is the store's ordered set of watches that are due to be woken. When a key changes, the
        registry adds that key's watches to the set.
        """
        # The inner dictionaries are ordered sets, so that the order is the same in every process.
        self._on_key: dict[str, dict[Watch, None]] = {}
        self._on_prefix: dict[str, dict[Watch, None]] = {}
        self._touched = touched

    def watch_key(self, key: str, wake: Callable[[], None]) -> Watch:
        """Register `wake` to be called when this key is created, changed or removed."""
        return Watch(self._on_key, key, wake)

    def watch_prefix(self, prefix: str, wake: Callable[[], None]) -> Watch:
        """Register `wake` to be called when a key with this prefix is created, changed or removed."""
        return Watch(self._on_prefix, prefix, wake)

    def __len__(self) -> int:
        """Return the number of watches. This takes time linear in the watched keys and prefixes."""
        registries = (self._on_key, self._on_prefix)
        return sum(len(waiting) for registry in registries for waiting in registry.values())

    def mark_key_changed(self, key: str) -> None:
        """Record that `key` has changed, so that the next `Store.wake_triggered_watches` wakes the
        watches on that key and on its prefixes."""
        if self._on_key:
            self._touched.update(self._on_key.get(key, {}))
        if self._on_prefix:
            for prefix in self._list_candidate_prefixes(key):
                self._touched.update(self._on_prefix.get(prefix, {}))

    def mark_sorted_keys_changed(self, keys: Sequence[str]) -> None:
        """Record that all of `keys` have changed, as `mark_key_changed` does for one key.

        The keys must be sorted. If there are more keys than watches, each watch is looked up in `keys` by
        binary search.
        """
        if len(keys) <= len(self._on_key) + len(self._on_prefix):
            for key in keys:
                self.mark_key_changed(key)
            return
        found = []
        for registry in (self._on_key, self._on_prefix):
            for name, waiting in registry.items():
                first = bisect.bisect_left(keys, name)
                if first == len(keys) or not keys[first].startswith(name):
                    continue
                if registry is self._on_prefix:
                    found.append(((first, 1, len(name)), waiting))
                elif keys[first] == name:
                    found.append(((first, 0, 0), waiting))
        for _, waiting in sorted(found, key=itemgetter(0)):
            self._touched.update(waiting)

    def _list_candidate_prefixes(self, key: str) -> Iterable[str]:
        """Return the prefixes of `key` to look up among the prefix watches, shortest first.

        For a short key these are all of its prefixes. For a long key they are only those that have a watch.
        """
        if len(key) > LONG_KEY:
            return sorted(filter(key.startswith, self._on_prefix), key=len)
        return (key[:length] for length in range(len(key) + 1))

    def mark_all_keys_changed(self) -> None:
        """Record that every key has changed, so that the store's next wake-up runs all watches of this
        registry."""
        for registry in (self._on_key, self._on_prefix):
            for waiting in registry.values():
                self._touched.update(waiting)
