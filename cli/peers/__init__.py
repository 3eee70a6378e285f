"""How a command finds a peer, proves who it is, and calls that peer."""
