"""The programs that systemd's timers start: `backup` and `renewal`."""
