"""Implement ``build --person``: resolve whom the user means, and choose them once the faces are clustered by identity."""
