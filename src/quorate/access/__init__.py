"""Authentication and authorization: users, realms, permissions, tickets and second factors."""
