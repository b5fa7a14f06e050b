"""What is computed from a sample's video: optical flow and face tokens."""
