"""Estimate how long ``faceloom encode`` will take, and how many of the encoded samples training would never read."""
