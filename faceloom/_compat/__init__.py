"""Keeps the names and calls of released versions working. Nothing else in Faceloom uses this package."""
