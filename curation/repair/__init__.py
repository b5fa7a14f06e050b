"""Rebuild the damaged blocks of a dataset from the original footage.

A *block* is a group of consecutive clips whose results are written together.
"""
