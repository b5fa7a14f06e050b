"""``faceloom train --plan``: estimate a run's parameters, memory, operations and hours before any weights are loaded."""
