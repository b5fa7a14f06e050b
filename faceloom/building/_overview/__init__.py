"""What the review must know of all samples before it shows any. A large dataset keeps it in its catalogue."""
