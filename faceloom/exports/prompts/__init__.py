"""Build an exported clip's prompt from its caption and its spoken words.

``given_caption.py`` chooses the caption, and ``words.py`` adds speech and music to it.
"""
