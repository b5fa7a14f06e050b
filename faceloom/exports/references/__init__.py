"""Choose, extract and check an exported clip's reference image and voice reference, which come from other samples of
the same person.
"""
