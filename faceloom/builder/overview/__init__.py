"""Precompute what ``faceloom review`` needs to know about all samples. For a large dataset, the results are cached."""
