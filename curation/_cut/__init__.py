"""The third stage: from a window to the fields of its sample."""
