"""The dependency matrix of several experiments: `cells` derives it, `text` words it, and `formats` renders reports."""
