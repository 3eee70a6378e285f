"""Drivers for the real processes of system tests: peers, their clients, a browser and virtual machines."""
