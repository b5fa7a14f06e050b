"""Choose, extract and check an exported clip's reference image and voice reference.

Both come from other samples of the same person. Start with ``candidates.py``.
"""
