"""The implementation of ``build --stills``, which adds single images of each person to the export."""
