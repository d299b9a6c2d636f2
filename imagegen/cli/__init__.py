"""The command line. Only this package prints, exits, and reads the clock and the environment."""
