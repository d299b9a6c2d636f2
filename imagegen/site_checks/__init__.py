"""Warn of a site's firewall, routes and cloud-config that would stop a member."""
