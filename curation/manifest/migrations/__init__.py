"""Recognise footage under the ids and names that earlier releases gave it, which ledgers and takedown receipts still hold."""
