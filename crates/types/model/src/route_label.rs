//! The label with which a Compose file or a Docker client asks for routes. Docker's clients never
//! send `x-routes`, but all of them send labels.

use serde_json::Value;

use crate::{
    Definition, SourceName, Spec,
    annotations::DOCKER_REQUEST,
    parser::{Purpose, parse_for},
    spec::Route,
};

/// The label of a service or container that lists its routes, separated by commas. Each is written
/// as in `routes`: `HOST`, `HOST/PATH`, or a mapping in braces.
pub const ROUTES_LABEL: &str = "io.smr.routes";

/// Maximum length of the label's value.
const MAX_LEN: usize = 16 << 10;

/// Writes the routes of a service into its label. Docker's clients can change only what they see there.
pub fn show_routes_in_label(definition: &mut Definition) {
    let (Spec::Containers(spec, _), Some(text)) =
        (&mut definition.spec, definition.meta.annotations.get_mut(DOCKER_REQUEST))
    else {
        return;
    };
    let (Ok(mut request), Ok(routes)) =
        (serde_json::from_str::<Value>(text), serde_json::to_string(&spec.routes))
    else {
        return;
    };
    if let Some(label) = request.pointer_mut(&format!("/Labels/{ROUTES_LABEL}")) {
        *label = routes.into();
    } else if let Some(label) =
        request.pointer_mut(&format!("/TaskTemplate/ContainerSpec/Labels/{ROUTES_LABEL}"))
    {
        *label = routes.as_str().into();
        spec.labels.insert(ROUTES_LABEL.to_owned(), routes);
    }
    *text = request.to_string();
}

/// Returns the routes in a value of [`ROUTES_LABEL`], and warnings about them.
///
/// # Errors
/// A message that names the label and the first mistake.
pub fn routes_in_label(value: &str) -> Result<(Vec<Route>, Vec<String>), String> {
    if value.len() > MAX_LEN {
        return Err(format!("the label `{ROUTES_LABEL}` is longer than 16 KiB"));
    }
    let value = value.trim();
    let list = value.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(value);
    let mut depth = 0;
    let entries = list.split(|c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        c == ',' && depth == 0
    });
    // Quoted, because YAML would read `*.example.com` as an alias.
    let quote = |entry: &str| {
        let is_plain = !entry.starts_with(['{', '"', '\'']);
        if is_plain { Value::from(entry).to_string() } else { entry.replace('\n', " ") }
    };
    let entries: Vec<_> = entries.map(str::trim).filter(|it| !it.is_empty()).map(quote).collect();
    if entries.is_empty() {
        return Ok(Default::default());
    }
    let text = format!(
        "kind: containers\nmeta: {{group: g, name: n}}\nspec:\n  image: i\n  tag: t\n  routes: [{}]\n",
        entries.join(", ")
    );
    let parsed = parse_for(Purpose::Change, &text, &SourceName::new(ROUTES_LABEL));
    let describe = |it: &crate::Issue| {
        let parts = [it.message.as_str(), it.hint.as_str()].into_iter().filter(|it| !it.is_empty());
        let field = it.path.rsplit_once("].").map(|(_, it)| format!("{it}: ")).unwrap_or_default();
        format!("the label `{ROUTES_LABEL}`: {field}{}", parts.collect::<Vec<_>>().join("; "))
    };
    if let Some(error) = parsed.errors().next() {
        return Err(describe(error));
    }
    let warnings = parsed.warnings().map(describe).collect();
    match parsed.documents.into_iter().next().map(|it| it.definition.spec) {
        Some(Spec::Containers(spec, _)) => Ok((spec.routes, warnings)),
        _ => Err(format!("the label `{ROUTES_LABEL}` is not a list of routes")),
    }
}
