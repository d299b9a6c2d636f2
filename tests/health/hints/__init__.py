"""An operator who follows printed hints, and the situations in which they are printed."""
