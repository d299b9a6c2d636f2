"""Continue with an old copy of the store, from what the members still have."""
