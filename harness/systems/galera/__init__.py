"""The adapter for MariaDB with Galera."""

from splitbrain.harness.systems.galera.adapter import Galera as Galera
