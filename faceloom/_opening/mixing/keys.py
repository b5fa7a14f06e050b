"""The keys that a *mix* (several datasets read as one) adds to samples and to a loader's state."""

DATASET_INDEX_KEY = "__dataset__"
"""The key in a sample that holds the index of its dataset in the mix."""
DATASET_STATES_KEY = "datasets"
"""The key in a loader's state that lists what each dataset needs to resume, with None for one that had no samples."""
