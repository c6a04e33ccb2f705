"""Logins with OpenID Connect: the authorization code flow with PKCE."""
