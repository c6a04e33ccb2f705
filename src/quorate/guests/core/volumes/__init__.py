"""The rules for finding, handing over and deleting a guest's volumes."""
