"""How the decisions of a review reach a build: from an earlier one, and in new copies of their footage."""
