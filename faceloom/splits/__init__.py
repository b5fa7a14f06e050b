"""Split a dataset into people for training and people who are held out for validation."""
