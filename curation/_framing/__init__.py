"""Where to crop: for a sample, for an exported clip, and beside other people."""
