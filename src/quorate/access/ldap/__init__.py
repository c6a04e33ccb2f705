"""LDAP and Active Directory realms: logins, and the sync of users and groups."""
