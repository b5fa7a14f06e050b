"""The steps that produce an exported clip's files: cutting them from the source video, or reusing files that were cut
earlier.
"""
