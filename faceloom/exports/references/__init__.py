"""Choose, extract and check an exported clip's reference image and voice reference.

Both come from other samples of the same person, the clip's *candidates*. Start with ``candidates.py``, which chooses
them. ``extractor.py`` reads the reference from the first candidate that can provide one.
"""
