"""Helpers that the analyses of frames share: frame differences, thumbnails, regions, and spans of frames or time."""
