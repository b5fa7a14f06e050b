"""Make the prompts of a build: captions from measurements, from ``--caption`` or from a model, plus a trigger word."""
