//! The output that guides show is what their commands print.

use std::{fs, path::Path, time::Duration};

use anyhow::{Result, ensure};
use smr_integration::{Cluster, Rig, wait};

use crate::moving_in::Shell;

const LIMIT: Duration = Duration::from_mins(2);
const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

/// The guides that show output, and how often. `platform::machines::guides` runs the first, and this module the others.
const WITH_OUTPUT: [(&str, usize); 6] = [
    ("first-application.md", 3),
    ("backup.md", 1),
    ("monitoring.md", 1),
    ("moving-in.md", 1),
    ("site-is-down.md", 3),
    ("updates.md", 1),
];

/// Returns each `text` block of a guide, after the commands that precede it.
fn examples(guide: &str) -> Vec<(String, String)> {
    let text = fs::read_to_string(format!("../docs/{guide}")).unwrap().replace("node-", "n");
    let blocks: Vec<&str> = text.split("```").skip(1).step_by(2).collect();

    let example = |pair: &[&str]| {
        Some((pair[0].strip_prefix("sh\n")?.to_owned(), pair[1].strip_prefix("text\n")?.to_owned()))
    };
    blocks.windows(2).filter_map(example).collect()
}

/// Returns a line without what differs between runs: numbers, ids, months and the widths of columns.
fn masked(line: &str) -> String {
    let varies = |part: &str| {
        part.contains(|it: char| it.is_ascii_digit())
            || MONTHS.iter().any(|month| [*month, &month[..3]].contains(&part))
    };
    let mask = |word: &str| {
        let parts = word.split_inclusive(|it: char| !it.is_ascii_alphanumeric());
        parts.map(|part| if varies(part) { "#" } else { part }).collect::<String>()
    };
    let words = line.split([' ', '─']).filter(|word| !word.is_empty());
    words.map(mask).collect::<Vec<_>>().join(" ")
}

/// Checks that the lines which a guide shows were printed, in their order.
pub(crate) fn check_output(shown: &str, printed: &str) -> Result<()> {
    let mut lines = printed.lines().map(masked);
    for shown in shown.lines().map(masked).filter(|line| !line.is_empty() && line != "...") {
        ensure!(lines.any(|line| line == shown), "no `{shown}` in:\n{printed}");
    }
    Ok(())
}

/// Runs the commands of each example of a guide until they print what it shows.
fn check_guide(shell: &Shell, guide: &str) -> Result<()> {
    for (commands, shown) in examples(guide) {
        wait(&format!("the output of `{commands}` in {guide}"), LIMIT, || {
            let printed = shell.attempt(".", &commands).map(|(_, printed)| printed);
            printed
                .and_then(|printed| check_output(&shown, &printed))
                .map_err(|error| error.to_string())
        })?;
    }
    Ok(())
}

#[test]
fn no_other_guide_shows_output() -> Result<()> {
    for entry in fs::read_dir("../docs")? {
        let name = entry?.file_name().into_string().unwrap();
        // The list of commands is generated from their help.
        if Path::new(&name).extension().is_some_and(|it| it == "md") && name != "cli.md" {
            let known =
                WITH_OUTPUT.iter().find(|(guide, _)| *guide == name).map_or(0, |(_, count)| *count);
            let blocks = fs::read_to_string(format!("../docs/{name}"))?.matches("```text").count();
            assert_eq!(
                (blocks, examples(&name).len()),
                (known, known),
                "check the output that {name} shows"
            );
        }
    }
    Ok(())
}

const SHOP: &str = "
x-server: &server {image: 'busybox:latest', init: true, command: httpd -f}
services:
  db: {<<: *server}
  web: {<<: *server, pre_start: [{command: 'true'}], x-routes: [{host: shop.test, port: 80, tls: internal}], deploy: {replicas: 2}}
";

const BLOG: &str = "
services:
  web:
    image: busybox:latest
    command: sh -c 'echo DATABASE_URL is not set; exit 1'
    x-routes: [{host: blog.test, port: 80, tls: internal}]
";

#[test]
fn a_healthy_and_a_crashing_project_look_as_the_guides_show() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "[alerts]\nafter = \"1s\"\nwaiting = \"1s\"\n")?;
    let shell = Shell::new(&rig[1], &cluster[1])?;

    shell.write("shop", SHOP)?;
    shell.run("shop", "smrctl apply . --wait")?;
    check_guide(&shell, "updates.md")?;
    check_guide(&shell, "backup.md")?;

    shell.write("blog", BLOG)?;
    shell.run("blog", "smrctl apply .")?;
    check_guide(&shell, "site-is-down.md")?;

    let (port, received) = crate::alerts::receiver(&cluster[1], "127.0.0.1:0");
    shell.run(".", &format!("smrctl remove blog --wait; smrctl alerts add hook http://127.0.0.1:{port}/ --type webhook"))?;
    rig.cut(2)?;

    let mut texts = std::iter::from_fn(|| received.recv_timeout(LIMIT).ok())
        .map(|it| it["text"].as_str().unwrap().to_owned());
    let alert = texts.find(|text| text.contains("down since")).unwrap();
    check_output(&examples("monitoring.md")[0].1, &alert)
}

#[test]
fn status_names_replicas_on_one_node_and_its_advice_spreads_them() -> Result<()> {
    const NOTE: &str = "smrctl status | grep -o 'shop/web loses all replicas' || true";
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let shell = Shell::new(&rig[1], &cluster[1])?;

    shell.write("shop", SHOP)?;
    shell.run("shop", "smrctl apply . --wait")?;
    assert_eq!(shell.run(".", NOTE)?, "");

    shell.run(".", "smrctl node drain n2 --wait; smrctl node uncordon n2")?;
    shell.until(NOTE, "shop/web loses all replicas")?;
    let report: serde_json::Value =
        serde_json::from_str(&shell.run(".", "smrctl status -o json")?)?;
    let risk = serde_json::json!({"node": "n1", "service": "shop/web", "replicas": 2, "cause": "replicas_together"});
    assert!(report["survival"][0]["risks"].as_array().unwrap().contains(&risk), "{report}");
    assert_eq!(report["onOneNode"], serde_json::json!(["shop/web"]));

    shell.run(".", r"eval $(smrctl status | sed -n 's/.*spread them with `\([^`]*\)`.*/\1/p')")?;
    shell
        .until("smrctl ps | awk '/shop-web-[12] .*running/ {print $1}' | sort | xargs", "n1 n2")?;
    shell.until(NOTE, "")
}

#[test]
fn the_plan_of_a_take_over_looks_as_the_guide_shows() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let shell = Shell::new(&rig[1], &cluster[1])?;

    let file = "
x-server: &server {image: 'busybox:latest', init: true, command: httpd -f}
services:
  db: {<<: *server, volumes: [/var/lib/postgresql/data]}
  web: {<<: *server, volumes: ['./uploads:/uploads'], ports: ['8080:80'], environment: {SMTP_PASSWORD: '${PASSWORD:-}'}}
";
    shell.write("shop", file)?;
    let directory = shell.run("shop", "PASSWORD=old docker compose up -d >/dev/null 2>&1; pwd")?;

    let (commands, shown) = examples("moving-in.md").remove(0);
    check_output(&shown, &shell.run("shop", &commands)?.replace(&directory, "/srv/shop"))
}
