//! Rewrites values written in Docker, Compose or Kubernetes syntax to the native syntax.

use super::node::{Content, Entry, Node};
use crate::shape::same_word;

/// The result of rewriting a value.
pub(super) enum Rewritten {
    /// The value needs no rewriting.
    No,
    /// The rewritten value.
    To(Node),
    /// The syntax is recognized but has no equivalent. Holds the error message and hint.
    Refused(String, &'static str),
}

/// Rewrites the value of `field` in an object of type `title`.
pub(super) fn rewrite(title: &str, field: &str, node: &Node) -> Rewritten {
    match (title, field, &node.content) {
        ("ContainersSpec" | "BackupTargetSpec", "envs", Content::Map(entries)) => Rewritten::To(
            with_content(node, Content::List(entries.iter().map(assignment).collect())),
        ),
        ("ContainersSpec", "envs", Content::List(items)) if items.iter().any(has_value_from) => {
            let message = "a variable cannot reference another object with this syntax".to_owned();
            Rewritten::Refused(message, "write `KEY=(( lookup \"secret/GROUP/NAME:KEY\" ))`")
        }
        ("ContainersSpec", "envs", Content::List(items)) => {
            rewrite_items(node, items, named_variable)
        }
        ("ContainersSpec", "ports", Content::List(items)) => rewrite_items(node, items, port),
        ("ContainersSpec", "routes", Content::List(items)) => rewrite_items(node, items, route),
        ("ContainersSpec", "volumes", Content::List(items)) => rewrite_items(node, items, volume),
        ("ContainersSpec", "capabilities", Content::Map(entries)) => capabilities(entries),
        ("ContainersSpec", "resources", Content::Map(_)) => Rewritten::Refused(
            "expected a list of files, found a mapping".to_owned(),
            "to set limits, use `memory` and `cpus` in `spec`",
        ),
        ("ContainersSpec", "secrets", Content::List(items))
            if items.iter().any(|item| matches!(item.content, Content::Scalar { .. })) =>
        {
            let hint = "write `{group: GROUP, name: NAME, key: KEY}` for each file";
            Rewritten::Refused("expected a list of mappings, found a name".to_owned(), hint)
        }
        ("ResourceMount" | "SecretMount", "permissions", Content::Scalar { .. }) => {
            let entry = Entry { value: node.clone(), ..entry(node, "permissions", "") };
            Rewritten::To(with_content(node, Content::Map(vec![entry])))
        }
        ("ContainersSpec", "schedule", Content::Scalar { text, .. }) => {
            Rewritten::To(with_content(node, Content::Map(vec![entry(node, "cron", text)])))
        }
        ("ContainersSpec", "autoUpdate", Content::Scalar { text, .. }) => {
            let entry = if text == "notify" {
                entry(node, "notify", "true")
            } else {
                entry(node, "cron", text)
            };
            Rewritten::To(with_content(node, Content::Map(vec![entry])))
        }
        ("Backup", "check", Content::Scalar { text, .. }) => {
            Rewritten::To(with_content(node, Content::Map(vec![entry(node, "schedule", text)])))
        }
        // As in Compose, a single string is a shell command.
        ("Job" | "BackupCheck", "command", Content::Scalar { text, .. })
        | ("Backup", "dump" | "load" | "before" | "after", Content::Scalar { text, .. }) => {
            let items = ["sh", "-c", text].map(|text| Node::text(node.position, text));
            Rewritten::To(with_content(node, Content::List(items.to_vec())))
        }
        ("Healthcheck", "command", Content::Scalar { text, .. }) => {
            let items = ["CMD-SHELL", text].map(|text| Node::text(node.position, text));
            Rewritten::To(with_content(node, Content::List(items.to_vec())))
        }
        ("Members", "primary", Content::Scalar { .. } | Content::List(_)) => {
            Rewritten::To(primary_check(node))
        }
        _ => Rewritten::No,
    }
}

/// Expands the short forms of `primary`: a URL, a shell command, or a command as a list.
fn primary_check(node: &Node) -> Node {
    let (key, value) = match scalar(node) {
        Some(text) if text.starts_with("http://") || text.starts_with("https://") => {
            ("url", node.clone())
        }
        Some(text) if !text.trim().is_empty() => {
            let items = ["CMD-SHELL", text].map(|text| Node::text(node.position, text));
            ("command", with_content(node, Content::List(items.to_vec())))
        }
        Some(_) => return with_content(node, Content::Map(Vec::new())),
        None => ("command", node.clone()),
    };
    with_content(node, Content::Map(vec![Entry { value, ..entry(node, key, "") }]))
}

fn with_content(node: &Node, content: Content) -> Node {
    Node { content, ..Node::new(node.position, Content::List(Vec::new())) }
}

/// Rewrites the list items for which `change` returns a replacement.
fn rewrite_items(node: &Node, items: &[Node], change: fn(&Node) -> Option<Node>) -> Rewritten {
    let changed: Vec<Option<Node>> = items.iter().map(change).collect();
    if changed.iter().all(Option::is_none) {
        return Rewritten::No;
    }
    let items = changed.into_iter().zip(items);
    let items = items.map(|(new, old)| new.unwrap_or_else(|| old.clone())).collect();
    Rewritten::To(with_content(node, Content::List(items)))
}

fn entry(node: &Node, key: &str, text: &str) -> Entry {
    let value = Node::text(node.position, text);
    Entry { key: key.to_owned(), position: node.position, value, has_anchor: false }
}

fn scalar(node: &Node) -> Option<&str> {
    match &node.content {
        Content::Scalar { text, .. } if !node.is_null() => Some(text),
        _ => None,
    }
}

fn get<'a>(entries: &'a [Entry], names: &[&str]) -> Option<&'a Node> {
    let is_match = |entry: &&Entry| names.iter().any(|name| same_word(name, &entry.key));
    entries.iter().find(is_match).map(|entry| &entry.value)
}

/// Converts the mapping entry `LEVEL: debug` to `LEVEL=debug`. An entry without a value stays null
/// and is rejected later, because Compose would take the value from its own environment.
fn assignment(entry: &Entry) -> Node {
    let Some(text) = scalar(&entry.value) else { return entry.value.clone() };
    let text = format!("{}={text}", entry.key);
    Node { anomaly: entry.value.anomaly.clone(), ..Node::text(entry.position, text) }
}

/// Returns whether the item has the form `{name: LEVEL, valueFrom: ...}`.
fn has_value_from(item: &Node) -> bool {
    matches!(&item.content, Content::Map(entries) if get(entries, &["valueFrom"]).is_some())
}

/// Converts `{name: LEVEL, value: debug}` to `LEVEL=debug`.
fn named_variable(item: &Node) -> Option<Node> {
    let Content::Map(entries) = &item.content else { return None };
    let value = get(entries, &["value"])?;
    if entries.len() != 2 {
        return None;
    }
    let text = format!("{}={}", scalar(get(entries, &["name"])?)?, scalar(value)?);
    Some(Node { anomaly: value.anomaly.clone(), ..Node::text(item.position, text) })
}

/// Expands the short forms `HOST` and `HOST/PATH`. A URL stays whole, so that validation can say
/// what is wrong with it.
fn route(item: &Node) -> Option<Node> {
    let text = scalar(item)?;
    let slash = text.find('/').filter(|_| !text.contains("://"));
    let (host, path) = text.split_at(slash.unwrap_or(text.len()));
    let entries = vec![entry(item, "host", host), entry(item, "path", path)];
    Some(Node { anomaly: item.anomaly.clone(), ..with_content(item, Content::Map(entries)) })
}

/// Rewrites `8080:80`, `127.0.0.1:8080:80/udp`, and mappings with a separate address or protocol.
fn port(item: &Node) -> Option<Node> {
    match &item.content {
        Content::Scalar { text, .. } => {
            let (host, container) = text.rsplit_once(':')?;
            let entries = vec![entry(item, "container", container), entry(item, "host", host)];
            Some(with_content(item, Content::Map(entries)))
        }
        Content::Map(entries) => {
            let mut entries = entries.clone();
            let folded = merge_entries(
                &mut entries,
                &["protocol"],
                &CONTAINER_PORT_KEYS,
                |port, protocol| {
                    let protocol = protocol.to_ascii_lowercase();
                    match port.split_once('/') {
                        None if protocol == "tcp" => Some(port.to_owned()),
                        None => Some(format!("{port}/{protocol}")),
                        Some((_, existing)) => (existing == protocol).then(|| port.to_owned()),
                    }
                },
            ) | merge_entries(
                &mut entries,
                &["hostIP", "ip"],
                &HOST_PORT_KEYS,
                |port, address| {
                    let address = address.trim_start_matches('[').trim_end_matches(']');
                    match address.contains(':') {
                        _ if port.contains(':') => None,
                        true => Some(format!("[{address}]:{port}")),
                        false => Some(format!("{address}:{port}")),
                    }
                },
            );
            folded.then(|| with_content(item, Content::Map(entries)))
        }
        Content::List(_) => None,
    }
}

/// Accepted field names for the container port and, below, the host port.
const CONTAINER_PORT_KEYS: [&str; 3] = ["container", "containerPort", "target"];
const HOST_PORT_KEYS: [&str; 3] = ["host", "hostPort", "published"];

/// Merges the entry `from` into the entry `into` if `join` accepts the pair. An entry that is not
/// merged is rejected later as an unknown field.
fn merge_entries(
    entries: &mut Vec<Entry>,
    from: &[&str],
    into: &[&str],
    join: impl Fn(&str, &str) -> Option<String>,
) -> bool {
    let find = |names: &[&str]| {
        entries.iter().position(|entry| names.iter().any(|name| same_word(name, &entry.key)))
    };
    let (Some(source), Some(target)) = (find(from), find(into)) else { return false };
    let (Some(more), Some(text)) = (scalar(&entries[source].value), scalar(&entries[target].value))
    else {
        return false;
    };
    let Some(joined) = join(text, more) else { return false };
    entries[target].value = Node::text(entries[target].value.position, joined);
    entries.remove(source);
    true
}

/// Rewrites `/srv/www:/www:ro`, `data:/var/lib`, and mappings whose `source` is a path or a name.
fn volume(item: &Node) -> Option<Node> {
    match &item.content {
        Content::Scalar { text, .. } => {
            let (source, rest) = text.split_once(':')?;
            let (point, options) = rest.split_once(':').unwrap_or((rest, ""));
            let is_path = source.starts_with(['/', '.', '~']);
            let (kind, name) = if is_path { ("bind", "hostPath") } else { ("volume", "name") };
            let mut entries = vec![
                entry(item, "type", kind),
                entry(item, name, source),
                entry(item, "mountPoint", point),
            ];
            if options.split(',').any(|option| option == "ro") {
                let mut read_only = entry(item, "readOnly", "true");
                read_only.value.content = Content::Scalar { text: "true".to_owned(), plain: true };
                entries.push(read_only);
            }
            Some(with_content(item, Content::Map(entries)))
        }
        Content::Map(entries) => {
            let at = entries.iter().position(|e| matches!(e.key.as_str(), "source" | "src"))?;
            let is_volume = get(entries, &["type"]).and_then(scalar) == Some("volume");
            let mut entries = entries.clone();
            (if is_volume { "name" } else { "hostPath" }).clone_into(&mut entries[at].key);
            Some(with_content(item, Content::Map(entries)))
        }
        Content::List(_) => None,
    }
}

/// Rewrites `{add: [NET_ADMIN]}` to a plain list.
fn capabilities(entries: &[Entry]) -> Rewritten {
    if let [Entry { key, value, .. }] = entries
        && same_word(key, "add")
    {
        return Rewritten::To(value.clone());
    }
    let message = "expected a list of capabilities to add, found a mapping".to_owned();
    let hint =
        "use a list such as `capabilities: [NET_ADMIN]`; to drop capabilities, use `capDrop`";
    Rewritten::Refused(message, hint)
}
