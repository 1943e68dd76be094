//! Checks invariant 1: the layers `types` and `logic` do no I/O, never wait and never read a clock.

use std::path::Path;

use super::{layers, product, scrub, shown};

/// Patterns that indicate a side effect, each with its description.
const WORDS: &[(&str, &str)] = &[
    ("async ", "waits"),
    ("tokio::", "uses a runtime"),
    ("Instant::now", "reads a clock"),
    ("SystemTime::now", "reads a clock"),
    ("Timestamp::now", "reads a clock"),
    ("ZonedDateTime::now", "reads a clock"),
    ("std::fs", "touches files"),
    ("fs::read", "touches files"),
    ("fs::write", "touches files"),
    ("File::open", "touches files"),
    ("std::net::Tcp", "uses sockets"),
    ("std::net::Udp", "uses sockets"),
    ("TcpStream", "uses sockets"),
    ("UdpSocket", "uses sockets"),
    ("std::env", "reads the environment"),
    ("env::var", "reads the environment"),
    ("std::process", "starts processes"),
    ("std::thread", "starts threads"),
    ("thread::sleep", "waits"),
];

/// The only source that may read a file, namely the host's configuration.
const READS_ONE_FILE: &str = "crates/types/config/src/config.rs";

/// Reports side effects in the product code of pure crates.
pub(super) fn problems(root: &Path) -> Vec<String> {
    let crates = layers::crates_of(root, &layers::PURE);
    crates.iter().flat_map(|folder| crate_problems(root, &folder.join("src"))).collect()
}

fn crate_problems(root: &Path, folder: &Path) -> Vec<String> {
    product::code(folder)
        .iter()
        .flat_map(|(path, code)| {
            let name = shown(root, path);
            effects(code).into_iter().filter_map(move |(word, effect)| {
                let exempt = name == READS_ONE_FILE && effect == "touches files";
                (!exempt).then(|| format!("{name}: `{word}` {effect}; this layer may not"))
            })
        })
        .collect()
}

fn effects(code: &str) -> Vec<(&'static str, &'static str)> {
    // These are fixed at compile time.
    let code = &code.replace("std::env::consts::", "");
    let product = scrub::without_test_modules(code);
    WORDS.iter().filter(|(word, _)| product.contains(word)).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_in_product_code_is_found_and_one_in_tests_is_not() {
        assert_eq!(effects("let t = Instant::now();"), [("Instant::now", "reads a clock")]);
        assert_eq!(effects("#[cfg(test)]\nmod tests { fn f() { Instant::now(); } }"), []);
    }
}
