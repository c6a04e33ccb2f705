"""The files of backup jobs, their options and their results."""
