"""The released functions of the former package ``faceloom.curation.steps``, implemented on top of today's pipeline."""
