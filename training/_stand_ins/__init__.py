"""The parts of the two small models for CPUs: ``stand_in``, which checks the three stages, and ``preview``."""
