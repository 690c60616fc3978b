"""The table that `System.leadership` has replaced."""

from splitbrain.harness.registry import SYSTEMS, find_adapter_class
from splitbrain.harness.systems.declared import get_leadership
from splitbrain.harness.systems.leadership import Leadership

_DECLARED = {name: get_leadership(find_adapter_class(name, may_import=False)) for name in SYSTEMS}
LEADERSHIP_BY_SYSTEM = {name: one for name, one in _DECLARED.items() if one != Leadership()}
