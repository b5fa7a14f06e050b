"""Export the kept clips of a dataset as folders that other video trainers can read."""
