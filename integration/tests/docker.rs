//! The unmodified `docker` command runs the cluster.

#[path = "docker/see.rs"]
mod see;
#[path = "docker/images.rs"]
mod images;
