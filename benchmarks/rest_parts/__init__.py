"""The parts of `rest.py` that compare the resting observers of two installations."""
