"""Changing the course of a run: other settings for the steps to come, or a new run from a checkpoint."""
