"""What is left of ``faceloom.curation.steps``: its former functions, on top of today's pipeline."""
