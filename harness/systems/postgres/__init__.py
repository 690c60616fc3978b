"""The adapter for PostgreSQL."""

from splitbrain.harness.systems.postgres.adapter import Postgres as Postgres
