"""What a mix adds to samples and states."""

DATASET = "__dataset__"
"""In a sample of a mix: the place of its dataset in the list."""
STATES = "datasets"
"""In the state of a mix's loader: what each dataset needs to resume, or None if it had no samples."""
