"""The code that all supported third-party trainers share.

A *target* is a trainer together with one of its models, as named by ``--for``. This package has the classes that
describe a target, and writes the lists of clips, the configuration files and the README of an export.
"""
