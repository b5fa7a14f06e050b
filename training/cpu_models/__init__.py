"""The components of the two small models for CPUs.

The *stand-in* (``--config stand_in``) checks that the three stages of training work. The modules here give it a guider
and an optimizer, and speed up and augment its batches. The preview, in ``preview/``, learns only how lips and eyes
move.
"""
