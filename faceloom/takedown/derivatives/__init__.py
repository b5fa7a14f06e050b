"""Extend a takedown (a removal of footage or of a person) to the exports, datasets and training runs made from its
datasets.
"""
