"""The parts of the two small models for CPUs.

``stand_in`` checks that the three stages of training work, and ``preview`` learns only how lips and eyes move.
"""
