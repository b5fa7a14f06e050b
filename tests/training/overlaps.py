"""Compare whole datasets, as a training run compares its training and validation samples."""

from faceloom.training.validation.leakage import _SPLIT_ADVICE, _describe_overlap, _load_dataset_tracks


def overlap_note(data, held_out):
    """Return the note about what a held-out dataset shares with the training datasets, or None if there is none."""
    val_set, *train_sets = (_load_dataset_tracks(root) for root in (held_out, *data))
    return _describe_overlap(val_set, train_sets, "the training data", _SPLIT_ADVICE)
