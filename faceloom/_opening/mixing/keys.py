"""What a mix adds to samples and states."""

DATASET_INDEX_KEY = "__dataset__"
"""In a sample of a mix: the place of its dataset in the list."""
DATASET_STATES_KEY = "datasets"
"""In the state of a mix's loader: what each dataset needs to resume, or None if it had no samples."""
