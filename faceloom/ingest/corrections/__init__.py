"""Make those changes to a complete dataset that need no footage: correct labels, and change which rows count."""
