"""Finds combing and telecine in the picture, and removes them."""
