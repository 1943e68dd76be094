//! `docker swarm` and `docker node`.
