"""What the reader and the loader are made of."""
