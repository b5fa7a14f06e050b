"""Networks for images, and their weights."""
