"""What ``faceloom encode`` will cost, and how much of it training would never read."""
