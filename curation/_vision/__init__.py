"""What frames and landmarks show: cuts, faces, people, motion and quality, each with its settings."""
