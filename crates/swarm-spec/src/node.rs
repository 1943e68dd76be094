//! Nodes, and the swarm as a whole.
