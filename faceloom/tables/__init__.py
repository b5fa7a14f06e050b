"""Read the tables and settings files that users write."""
