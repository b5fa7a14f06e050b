"""Finds the damaged blocks of a dataset, and puts others in their place."""
