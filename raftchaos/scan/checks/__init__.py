"""The built-in checks. Each module defines one as `CHECK`. What they have in common is in `framework`."""
