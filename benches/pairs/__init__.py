"""A primary, a standby and an arbiter of Meridian or of Patroni, with a delay between the sites."""
