"""What programs and changed templates of earlier releases need, and imagegen itself does not."""
