//! Scripts written against a release keep working: nothing in its reference pages may disappear.

use std::{
    collections::BTreeSet,
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    path::Path,
};

use super::{
    facts::{Facts, NEEDED, commands, routes, settings},
    opened::{Fixtures, ReleasedDataNode, root},
};

/// The ends of facts that were withdrawn on purpose. Each has its step in the upgrade notes.
const WITHDRAWN: [&str; 2] = [" --workers trusted", "cluster.workers = \"trusted\""];

/// Compares the pages in `docs`, which other tests keep current, with those of the release.
pub(crate) fn references(fixtures: Fixtures) {
    let page = |name: &str| fs::read_to_string(root().join("docs").join(name)).unwrap();
    let mut gone = broken(&fixtures.file("commands.txt"), &commands(&page("cli.md")));
    gone.extend(broken(&fixtures.file("settings.txt"), &settings(&page("smr-toml.md"))));
    gone.extend(broken(&fixtures.file("routes.txt"), &routes(&page("openapi.json"))));
    assert!(gone.is_empty(), "what people wrote for the release would fail:\n{}", gone.join("\n"));
}

/// Compares the metrics of a node without an engine with those of the release.
pub(crate) fn metrics(node: &ReleasedDataNode) {
    let log = node.log();
    let line = log.lines().find(|line| line.contains("serving metrics and health checks")).unwrap();
    let address = line.split("address=").nth(1).unwrap().split_whitespace().next().unwrap();
    // The metrics of GitOps exist only after its first fetch.
    let complete =
        smr_integration::wait("the metrics of the release", super::opened::LIMIT, || {
            let mut stream = TcpStream::connect(address).unwrap();
            stream
                .write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
                .unwrap();
            let mut text = String::new();
            stream.read_to_string(&mut text).unwrap();
            let typed = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
            let gone =
                broken(&node.fixtures.file("metrics.txt"), &typed.map(str::to_owned).collect());
            if gone.is_empty() { Ok(()) } else { Err(gone.join("\n")) }
        });
    complete.expect("dashboards and alerts would be empty");
}

/// Returns the breaking changes since the release.
fn broken(path: &Path, now: &Facts) -> Vec<String> {
    if !path.exists() {
        let lines: Vec<&str> = now.iter().map(String::as_str).collect();
        fs::write(path, lines.join("\n") + "\n").unwrap();
        return vec![format!(
            "`{}` was not there and has been written; look at it",
            path.display()
        )];
    }
    let text = fs::read_to_string(path).unwrap();
    let before: Facts = text.lines().map(str::to_owned).collect();
    // New routes may have any required inputs.
    let is_known = |needed: &&String| {
        let route = needed.trim_start_matches(NEEDED).split([' ']).take(2).collect::<Vec<_>>();
        before.contains(&route.join(" "))
    };
    let is_needed = |fact: &&String| fact.starts_with(NEEDED);
    let is_withdrawn = |fact: &&String| WITHDRAWN.iter().any(|end| fact.ends_with(end));
    let gone = before.difference(now).filter(|fact| !is_needed(fact) && !is_withdrawn(fact));
    let more: BTreeSet<&String> = now.difference(&before).filter(is_needed).collect();
    let gone = gone.map(|fact| format!("  gone: {fact}"));
    let more =
        more.into_iter().filter(is_known).map(|fact| format!("  has to be given now: {fact}"));
    gone.chain(more).collect()
}
