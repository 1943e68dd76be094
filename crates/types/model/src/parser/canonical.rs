//! Normalizes well-typed values to the single form that the rest of the program expects, and
//! reports common errors in them.

use std::collections::BTreeMap;

use serde_json::Value;

use super::walk::{Walk, field_path};
use crate::{issue::Severity, kind::Kind, spelling};

/// Typographic dashes that word processors substitute for `-` and `--`.
const DASHES: [char; 4] = ['–', '—', '−', '‐'];

/// Normalizes a specification in place. `root` is its field path.
pub(super) fn specification(kind: Kind, spec: &mut Value, root: &str, walk: &mut Walk<'_>) {
    if kind == Kind::Custom {
        return;
    }
    prefixes(spec);
    match kind {
        Kind::Containers => containers(spec, root, walk),
        Kind::Gitops => repository(spec, root, walk),
        _ => {}
    }
}

/// Normalizes the prefixes in references (`dependencies`, `certKeyRef`, `httpAuthRef`).
fn prefixes(spec: &mut Value) {
    let mut fix = |reference: &mut Value| {
        if let Some(Value::String(prefix)) = reference.get_mut("prefix")
            && !prefix.is_empty()
        {
            *prefix = spelling::prefix(prefix);
        }
    };
    for name in ["certKeyRef", "httpAuthRef"] {
        spec.get_mut(name).into_iter().for_each(&mut fix);
    }
    if let Some(Value::Array(dependencies)) = spec.get_mut("dependencies") {
        dependencies.iter_mut().for_each(&mut fix);
    }
}

fn containers(spec: &mut Value, root: &str, walk: &mut Walk<'_>) {
    // The `base64` tool wraps its output.
    if let Some(Value::String(auth)) = spec.get_mut("registryAuth")
        && !auth.contains("((")
    {
        auth.retain(|c| !c.is_whitespace());
    }
    for name in ["readiness", "liveness"] {
        let Some(Value::Array(probes)) = spec.get_mut(name) else { continue };
        for (index, probe) in probes.iter_mut().enumerate() {
            check_command(probe, &format!("{root}.{name}[{index}]"), walk);
        }
    }
    if let Some(check) = spec.get_mut("healthcheck") {
        check_command(check, &format!("{root}.healthcheck"), walk);
    }
    if let Some(check) = spec.pointer_mut("/members/primary") {
        check_command(check, &format!("{root}.members.primary"), walk);
    }
    for name in ["entrypoint", "args"] {
        dashes(spec, root, name, walk);
    }
    variables(spec, root, walk);
    if let Some(Value::Array(routes)) = spec.get_mut("routes") {
        routes.iter_mut().for_each(route);
        merge_slash_redirects(routes);
    }
    crate::stored_routes::default_verify(spec, true);
}

/// Turns a redirect from `/app` to `/app/` into the `addSlash` of the route for `/app/`. Both have
/// the same prefix, which only one route can have.
fn merge_slash_redirects(routes: &mut Vec<Value>) {
    /// Validation refuses far fewer routes, and each redirect searches all of them.
    const MAX_ROUTES: usize = 1000;
    const REDIRECT_FIELDS: [&str; 5] = ["host", "path", "redirect", "tls", "certificate"];

    let adds_slash = |route: &Value| {
        let (host, path) = (route["host"].as_str()?, route["path"].as_str()?);
        let (_, target) = route["redirect"].as_str()?.split_once("://")?;
        let is_plain = route.as_object()?.keys().all(|it| REDIRECT_FIELDS.contains(&it.as_str()));
        Some(is_plain && !path.is_empty() && target == format!("{host}{path}/"))
    };

    for index in (0..routes.len().min(MAX_ROUTES)).rev() {
        let redirect = &routes[index];
        let is_sibling = |it: &Value| {
            it.get("redirect").is_none()
                && ["host", "path"].iter().all(|name| it[name] == redirect[name])
        };
        if adds_slash(redirect) == Some(true)
            && let Some(sibling) = routes.iter().position(is_sibling)
        {
            routes[sibling]["addSlash"] = Value::Bool(true);
            routes.remove(index);
        }
    }
}

/// Gives each host and path one spelling, because routes are claimed and matched by it.
fn route(route: &mut Value) {
    if let Some(Value::String(host)) = route.get_mut("host") {
        *host = host.trim_end_matches('.').to_ascii_lowercase();
    }
    if let Some(Value::String(path)) = route.get_mut("path") {
        path.truncate(path.trim_end_matches('/').len());
    }
}

/// Removes the leading `CMD` or `CMD-SHELL` that images and Compose files put before a check's
/// command; the latter becomes `/bin/sh -c`.
fn check_command(check: &mut Value, path: &str, walk: &mut Walk<'_>) {
    if let Some(Value::Array(command)) = check.get_mut("command") {
        match command.first().and_then(Value::as_str) {
            Some("CMD") => {
                command.remove(0);
            }
            Some("CMD-SHELL") => {
                command.splice(..1, ["/bin/sh".into(), "-c".into()]);
            }
            Some("NONE") if command.len() == 1 => {
                let message =
                    "`NONE` is not a command, and the image's health check cannot be disabled";
                let hint = "use a command that always succeeds, or omit the check";
                let path = format!("{path}.command");
                walk.report_at(Severity::Error, &path, message.to_owned(), hint);
            }
            _ => {}
        }
    }
    dashes(check, path, "command", walk);
}

/// Warns about options that start with a typographic dash instead of `-`.
fn dashes(object: &Value, path: &str, field: &str, walk: &mut Walk<'_>) {
    let Some(Value::Array(words)) = object.get(field) else { return };
    for (index, text) in words.iter().enumerate() {
        if let Some(dash) = text.as_str().and_then(dash) {
            not_a_minus(dash, &format!("{}[{index}]", field_path(path, field)), walk);
        }
    }
}

fn not_a_minus(dash: char, path: &str, walk: &mut Walk<'_>) {
    let message = format!("an argument begins with `{dash}` instead of `-`");
    walk.report_at(Severity::Warning, path, message, "options begin with `-` or `--`");
}

fn dash(text: &str) -> Option<char> {
    let is_option = |word: &str| {
        word.strip_prefix(DASHES).is_some_and(|rest| {
            rest.trim_start_matches(DASHES).starts_with(|c: char| c.is_ascii_alphanumeric())
        })
    };
    text.split_whitespace().find(|word| is_option(word)).and_then(|word| word.chars().next())
}

/// Reports duplicate environment variables, for which the engine would choose one value.
fn variables(spec: &Value, root: &str, walk: &mut Walk<'_>) {
    let Some(Value::Array(envs)) = spec.get("envs") else { return };
    let mut seen: BTreeMap<&str, (usize, &str)> = BTreeMap::new();
    for (index, env) in envs.iter().filter_map(Value::as_str).enumerate() {
        let path = format!("{root}.envs[{index}]");
        let Some((name, value)) = env.split_once('=').filter(|(name, _)| !name.contains("(("))
        else {
            continue;
        };
        if let Some(dash) = dash(value) {
            not_a_minus(dash, &path, walk);
        }
        match seen.get(name) {
            None => {
                seen.insert(name, (index, value));
            }
            Some((first, before)) => {
                // Only warn for structured input, so that definitions already stored with a
                // duplicate can still be updated.
                let is_harmless = *before == value || walk.is_data();
                let severity = if is_harmless { Severity::Warning } else { Severity::Error };
                let message = format!("`{name}` is set twice, first in `envs[{first}]`");
                walk.report_at(severity, &path, message, "remove one of the two");
            }
        }
    }
}

/// Corrects `git@host/path` to `git@host:path`.
fn repository(spec: &mut Value, root: &str, walk: &mut Walk<'_>) {
    let Some(Value::String(url)) = spec.get_mut("repoURL") else { return };
    let Some((user, rest)) = url.split_once('@') else { return };
    let Some((host, path)) = rest.split_once('/') else { return };
    if user.contains(['/', ':']) || host.contains(':') || host.is_empty() || path.is_empty() {
        return;
    }
    let message = format!("is read as `{user}@{host}:{path}`");
    *url = format!("{user}@{host}:{path}");
    walk.report_at(
        Severity::Warning,
        &format!("{root}.repoURL"),
        message,
        "put `:` after the host",
    );
}
