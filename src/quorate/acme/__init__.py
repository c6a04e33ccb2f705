"""Certificates for a node's web server from an ACME certificate authority, such as Let's Encrypt."""
