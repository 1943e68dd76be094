//! The unmodified `docker` command runs the cluster.

mod cases;
mod clients;
mod compose;
mod create;
mod fields;
mod images;
mod joins;
mod life;
mod networks_volumes;
mod newer_api;
mod options;
mod ports;
mod reach;
mod see;
mod story;
mod ways;
