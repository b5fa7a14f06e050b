"""What a dataset consists of: each kind of file, declared once, and the one table of samples that they add up to."""
