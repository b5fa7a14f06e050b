"""Backward compatibility: keeps the import paths, names and call signatures of released versions working.

Faceloom's packages install the import hooks of ``names`` when they are imported. No other part of Faceloom uses this
package.
"""
