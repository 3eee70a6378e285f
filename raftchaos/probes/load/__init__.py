"""Load generation: `generator` sends one load, and `runner` manages all loads of the load process."""
