"""Steer a training run: its validation split, its status, changes to its remaining steps, and starting from a checkpoint."""
