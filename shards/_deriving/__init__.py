"""Runs that make a layer from every sample of a dataset."""
