"""``faceloom.open``: a dataset as trainers and auditors use it from Python."""
