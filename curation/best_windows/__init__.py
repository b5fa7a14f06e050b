"""Select only the best few windows of a clip's main character, as ``curate`` does by default.

A default build uses none of it.
"""
