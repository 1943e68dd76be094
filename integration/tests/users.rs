//! The commands of `docs/team.md`: listing, renewing and removing users.

use serde_json::Value;
use smr_integration::{Cluster, Node, Rig, wait};

const LIMIT: std::time::Duration = std::time::Duration::from_mins(1);

/// Imports a printed context as `context`, and leaves the node's own one active.
fn import(node: &Node<'_>, context: &str, printed: &str) {
    node.ok(&["context", "import", "--name", context, printed.trim()]).unwrap();
    node.ok(&["context", "switch", "n1"]).unwrap();
}

fn create(node: &Node<'_>, context: &str, arguments: &str) {
    let command = format!("user create {arguments} --api localhost:1443");
    import(node, context, &node.ok(&command.split(' ').collect::<Vec<_>>()).unwrap());
}

fn code(node: &Node<'_>, context: &str, command: &str) -> i32 {
    let arguments: Vec<&str> =
        ["--context", context].into_iter().chain(command.split(' ')).collect();
    node.smrctl(&arguments).unwrap().code
}

fn wait_until_rejected(node: &Node<'_>, context: &str) {
    wait("the revocation", LIMIT, || match code(node, context, "node ls") {
        0 => Err(format!("`{context}` is accepted")),
        _ => Ok(()),
    })
    .unwrap();
}

fn listed(node: &Node<'_>, command: &[&str], list: &str, field: &str) -> Vec<String> {
    let output = node.smrctl(&[command, &["-o", "json"]].concat()).unwrap();
    let document: Value = serde_json::from_str(&output.stdout).unwrap();

    let items = document[list].as_array().unwrap().iter();
    items.map(|item| item[field].as_str().unwrap().to_owned()).collect()
}

fn expiring_users(node: &Node<'_>) -> Vec<String> {
    let mut problems = listed(node, &["status"], "problems", "object");
    problems.retain(|name| name.starts_with("user/"));
    problems
}

#[test]
fn users_are_listed_warned_renewed_and_removed() {
    let Some(rig) = Rig::require_in_memory(1) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let node = &cluster[1];
    node.ok(&["user", "ls"]).unwrap();

    create(node, "kim", "kim --role admin --days 1");
    create(node, "ann", "ann --role viewer");
    create(node, "ci", "ci --role operator --days 90");
    assert_eq!(listed(node, &["user", "ls"], "items", "name"), ["ann", "ci", "kim"]);
    assert_eq!(expiring_users(node), ["user/kim"]);

    import(node, "next-kim", &node.ok(&["--context", "kim", "user", "renew", "kim"]).unwrap());
    assert_eq!(code(node, "next-kim", "user create ci --role viewer"), 1);
    assert_eq!(expiring_users(node).len(), 0);

    // Only an administrator extends a limited certificate.
    assert_eq!(code(node, "ci", "user renew"), 1);
    assert_eq!(code(node, "ann", "user renew ci"), 1);
    import(node, "next-ci", &node.ok(&["user", "renew", "ci", "--api", "localhost:1443"]).unwrap());
    assert_eq!(listed(node, &["user", "ls"], "items", "role"), ["viewer", "operator", "admin"]);

    assert_eq!(code(node, "ann", "user renew"), 0);
    assert_eq!(code(node, "ann", "node ls"), 0);
    assert_eq!(code(node, "kim", "user rm ann"), 0);
    wait_until_rejected(node, "ann");
    assert_eq!(listed(node, &["user", "ls"], "items", "name"), ["ci", "kim"]);
}

#[test]
fn a_new_laptop_revokes_the_lost_one_of_the_same_name_and_not_itself() {
    let Some(rig) = Rig::require_in_memory(1) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let node = &cluster[1];
    create(node, "lost", "kim.laptop --role admin");
    create(node, "new", "kim.laptop --role admin");

    assert_eq!(code(node, "new", "cert revoke kim.laptop"), 0);
    wait_until_rejected(node, "lost");
    assert_eq!(code(node, "new", "user rm kim.laptop"), 1, "only its own certificate is left");
    assert_eq!(code(node, "new", "node ls"), 0);
}
