"""Brings ISO images, templates and appliances onto a storage."""
