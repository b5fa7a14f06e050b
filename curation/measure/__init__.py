"""Measures: what one is, what it sees of a window, and those that come with Faceloom."""
