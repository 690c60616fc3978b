"""The table that `System.shrinking_operations` has replaced."""

from splitbrain.harness.systems.declared import get_shrinking_operations
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.nemesis.maintenance import OPERATION

SHRINKING = frozenset(OPERATION + one for one in get_shrinking_operations(Proconsul))
