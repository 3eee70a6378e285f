"""What the fault `explore` is made of. Pure. See "The search for weak spots" in `proxy/DESIGN.md`."""
