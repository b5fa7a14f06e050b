"""Build an exported clip's prompt from its caption and its spoken words."""
