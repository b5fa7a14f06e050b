"""The server behind ``faceloom review``: a local web page on which a person watches and corrects the training data."""
