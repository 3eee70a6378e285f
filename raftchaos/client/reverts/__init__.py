"""Whether faults may be called reverted: `confirmation` decides it, and `wording` says what is missing."""
