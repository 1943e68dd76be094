//! The unmodified `docker` command runs the cluster.
