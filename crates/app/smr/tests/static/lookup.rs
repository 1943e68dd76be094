//! A static program that looks up the names it is given.

#[path = "../../src/nss.rs"]
mod nss;

fn main() {
    nss::disable_plugins();
    for name in std::env::args().skip(1) {
        let found = std::net::ToSocketAddrs::to_socket_addrs(&(name.as_str(), 0));
        println!("{name} {}", if found.is_ok() { "is known" } else { "is unknown" });
    }
}
