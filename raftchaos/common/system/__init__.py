"""Access to the operating system: clocks, files, logging, threads, and Linux calls with their portable fallbacks."""
