"""What a dataset is made of, and which of its samples to take."""
