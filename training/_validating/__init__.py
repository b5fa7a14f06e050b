"""Whether a model uses each of its inputs, and how good its validation videos are."""
