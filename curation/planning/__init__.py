"""Prepare a run's list of clips: split long clips into *pieces*, and group clips into *blocks* that are written together."""
