"""Finds the sources in a folder, whatever their shape."""
