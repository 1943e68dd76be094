//! The surroundings of a node: packages, installation, systemd, SSH and other kernels.
//! `cargo xtask test --platform` runs these.

mod declarative;
mod install;
mod kernel_wireguard;
mod machines;
mod nix_appliance;
mod packages;
mod vm_arm;
mod vm_boot;
mod vm_ci;
mod vm_cluster;
mod vm_install;
mod vm_package;
mod vm_shutdown;
mod vm_support;
mod vm_unit;
