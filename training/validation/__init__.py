"""Helpers for validation: measure whether the model uses each of its inputs, and score the videos that it generates."""
