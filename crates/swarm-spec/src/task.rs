//! Tasks: the containers that the replicas of a service have, and have had.
