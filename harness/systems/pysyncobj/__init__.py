"""The adapter for PySyncObj."""

from splitbrain.harness.systems.pysyncobj.adapter import PySyncObj as PySyncObj
