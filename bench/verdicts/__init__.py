"""Judges a build against labels of real footage."""
