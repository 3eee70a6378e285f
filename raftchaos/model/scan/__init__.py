"""The data of a scan, which finds the weaknesses of a service by injecting one fault at each call that it makes."""
