"""Stand-ins for model, payment and storage providers, and programs that call them with the providers' own SDKs."""
