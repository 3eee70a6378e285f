"""Small services on real libraries that damage data after a fault, their repaired versions, and correct patterns."""
