//! Secrets and configs, which are `secret` and `resource` objects with one key.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use smr_docker_spec::{InvalidRequest, resource::string_map};
use smr_model::{
    Definition, Kind, MASK, Meta, ObjectKey, Spec,
    annotations::{DOCKER_REQUEST, SWARM_ID, SWARM_NAME},
    spec::DataSpec,
};

use crate::identity::{self, DATA_KEY, STACK_LABEL};

/// Swarm's only template driver.
const TEMPLATE_DRIVER: &str = "golang";
const MAX_NAME_LEN: usize = 64;
/// Swarm's size limits. The content must be strictly smaller.
const SECRET_BYTES: usize = 500 << 10;
const CONFIG_BYTES: usize = 1000 << 10;
/// The maximum size of content that is stored as text. Escaping in JSON may double it.
const MAX_TEXT_BYTES: usize = 500 << 10;
/// The maximum size of the name and the labels.
const MAX_REQUEST_BYTES: usize = 64 << 10;

/// Returns what Swarm calls an object of this kind.
pub fn noun(kind: Kind) -> &'static str {
    if kind == Kind::Secret { "secret" } else { "config" }
}

/// Converts a `SecretSpec`, or for [`Kind::Resource`] a `ConfigSpec`.
pub fn to_definition(kind: Kind, spec: &Value, id: &str) -> Result<Definition, InvalidRequest> {
    let name = spec["Name"].as_str().unwrap_or_default();
    check_name(name)?;
    let (mut data, bytes) = (DataSpec::default(), decode(spec)?);
    check_supported(kind, spec, &bytes)?;
    set_content(kind, &mut data, bytes)?;
    let key = identity::object_key(kind, name, &string_map(&spec["Labels"]));
    let annotations = BTreeMap::from([
        (SWARM_ID.to_owned(), id.to_owned()),
        (SWARM_NAME.to_owned(), name.to_owned()),
        (DOCKER_REQUEST.to_owned(), request(name, spec)?),
    ]);
    let meta = Meta { group: key.group, name: key.name, annotations, ..Meta::default() };
    let spec = if kind == Kind::Secret { Spec::Secret(data) } else { Spec::Resource(data) };
    Ok(Definition { prefix: key.prefix, meta, spec })
}

/// Applies an update to a secret or config that a Swarm client created. Replaces the labels, and
/// also the content if `spec` has `Data`.
///
/// With `name:`, several stacks declare the same secret, and each deploy sends it. Only the stack
/// that created it may change it; the others may share it while their content is the same.
pub fn updated(current: &Definition, spec: &Value) -> Result<Definition, InvalidRequest> {
    let (kind, name) = (current.kind(), identity::name(current));
    if spec["Name"] != name.as_str() {
        return Err(invalid_argument("only updates to Labels and Data are allowed"));
    }
    let bytes = match &current.spec {
        Spec::Secret(data) | Spec::Resource(data) if spec["Data"].is_null() => {
            content(data).unwrap_or_default()
        }
        _ => decode(spec)?,
    };
    check_supported(kind, spec, &bytes)?;
    let owner = identity::labels(current).remove(STACK_LABEL);
    if let Spec::Secret(data) | Spec::Resource(data) = &current.spec
        && let Some(stack) = spec["Labels"][STACK_LABEL].as_str()
        && owner.as_deref() != Some(stack)
        && !spec["Data"].is_null()
    {
        if content(data).as_ref() == Some(&bytes) {
            return Ok(current.clone());
        }
        let owner = owner.map_or("was created outside a stack".to_owned(), |it| {
            format!("belongs to the stack {it}")
        });
        return Err(invalid_argument(&format!(
            "{} {name} {owner} and has other content; give it another `name:` in the stack {stack}, or set \
             `external: true` to share it",
            noun(kind)
        )));
    }
    let mut next = current.clone();
    next.meta.annotations.insert(DOCKER_REQUEST.to_owned(), request(&name, spec)?);
    if let Spec::Secret(data) | Spec::Resource(data) = &mut next.spec
        && !spec["Data"].is_null()
    {
        // Leave unchanged content alone: moving the same bytes between `data` and `binaryData`
        // would start a rollout.
        if content(data).as_ref() != Some(&bytes) {
            set_content(kind, data, bytes)?;
        }
    }
    Ok(next)
}

/// Returns the `SecretSpec` or `ConfigSpec` that clients see. Only a `ConfigSpec` includes the
/// content.
pub fn current_spec(definition: &Definition) -> Value {
    let mut spec =
        json!({ "Name": identity::name(definition), "Labels": identity::labels(definition) });
    if identity::request(definition).is_some_and(|it| it["Templating"].is_object()) {
        spec["Templating"] = json!({ "Name": TEMPLATE_DRIVER });
    }
    if let Spec::Resource(data) = &definition.spec
        && let Some(bytes) = content(data)
    {
        spec["Data"] = STANDARD.encode(bytes).into();
    }
    spec
}

/// Returns whether the containers of a definition mount a secret or config.
pub fn is_mounted_by(object: &ObjectKey, service: &Definition) -> bool {
    let Spec::Containers(spec, init) = &service.spec else { return false };
    let is_it = |kind, group: &str, name: &str| ObjectKey::new(kind, group, name) == *object;
    std::iter::once(spec).chain(init).any(|spec| {
        spec.secrets.iter().any(|it| is_it(Kind::Secret, &it.group, &it.name))
            || spec.resources.iter().any(|it| is_it(Kind::Resource, &it.group, &it.name))
    })
}

/// Returns the error for removing a secret or config that these services mount.
pub fn in_use(kind: Kind, name: &str, services: &[&str]) -> InvalidRequest {
    let (noun, plural) = (noun(kind), if services.len() == 1 { "" } else { "s" });
    let services = services.join(", ");
    invalid_argument(&format!(
        "{noun} '{name}' is in use by the following service{plural}: {services}"
    ))
}

fn invalid_argument(message: &str) -> InvalidRequest {
    InvalidRequest(format!("rpc error: code = InvalidArgument desc = {message}"))
}

fn check_name(name: &str) -> Result<(), InvalidRequest> {
    if name.is_empty() {
        return Err(invalid_argument("name must be provided"));
    }
    let is_plain = |c: char| c.is_ascii_alphanumeric();
    let is_valid = name.len() <= MAX_NAME_LEN
        && name.starts_with(is_plain)
        && name.ends_with(is_plain)
        && name.chars().all(|c| is_plain(c) || matches!(c, '-' | '_' | '.'));
    if is_valid {
        return Ok(());
    }
    Err(invalid_argument(
        "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]",
    ))
}

/// Refuses drivers. A template without actions is accepted, because it renders as itself.
fn check_supported(kind: Kind, spec: &Value, content: &[u8]) -> Result<(), InvalidRequest> {
    let is_named = |field: &str| spec[field]["Name"].as_str().is_some_and(|it| !it.is_empty());
    let message = if is_named("Driver") {
        "secret drivers are not supported; create the secret from its value".to_owned()
    } else if is_named("Templating")
        && (spec["Templating"]["Name"] != TEMPLATE_DRIVER
            || content.windows(2).any(|it| it == b"{{"))
    {
        format!(
            "template drivers are not supported; create the {} from its final content, or use `smrctl apply` with an \
             object of kind `resource`, which may contain templates",
            noun(kind)
        )
    } else {
        return Ok(());
    };
    Err(InvalidRequest(message))
}

/// Returns the name and labels of a spec as JSON. They are stored unencrypted in an annotation, so
/// the content is left out.
fn request(name: &str, spec: &Value) -> Result<String, InvalidRequest> {
    smr_docker_spec::resource::check_labels(&spec["Labels"], smr_model::NamePlace::File)?;
    let mut request = json!({ "Name": name, "Labels": string_map(&spec["Labels"]) });
    if spec["Templating"]["Name"] == TEMPLATE_DRIVER {
        request["Templating"] = json!({ "Name": TEMPLATE_DRIVER });
    }
    let text = request.to_string();
    if text.len() > MAX_REQUEST_BYTES {
        return Err(InvalidRequest(format!("labels exceed {MAX_REQUEST_BYTES} bytes")));
    }
    Ok(text)
}

/// Decodes `Data`. The decoder's error is dropped, because it quotes a part of the content.
fn decode(spec: &Value) -> Result<Vec<u8>, InvalidRequest> {
    let bytes = match &spec["Data"] {
        Value::Null => Some(Vec::new()),
        // Scripts send the line-wrapped output of `base64`, and Go's decoder accepts line breaks.
        Value::String(text) => STANDARD.decode(text.replace(['\r', '\n'], "")).ok(),
        _ => None,
    };
    bytes.ok_or_else(|| InvalidRequest("illegal base64 data in Data".to_owned()))
}

/// Returns the value of [`DATA_KEY`], or of the only key of an object from a definition file.
fn content(spec: &DataSpec) -> Option<Vec<u8>> {
    let keys: Vec<&String> = spec.data.keys().chain(spec.binary_data.keys()).collect();
    let key = if let [only] = keys[..] { only } else { DATA_KEY };
    match spec.binary_data.get(key) {
        Some(encoded) => STANDARD.decode(encoded).ok(),
        None => spec.data.get(key).map(|text| text.clone().into_bytes()),
    }
}

/// Stores the content as text where possible, so that templates can look it up.
fn set_content(kind: Kind, spec: &mut DataSpec, bytes: Vec<u8>) -> Result<(), InvalidRequest> {
    let limit = if kind == Kind::Secret { SECRET_BYTES } else { CONFIG_BYTES };
    if bytes.is_empty() || bytes.len() >= limit {
        let noun = noun(kind);
        let message = format!("{noun} data must be larger than 0 and less than {limit} bytes");
        return Err(invalid_argument(&message));
    }
    // Some text must be stored as binary: the mask would mean "keep the stored value", and in a
    // config `((` would begin a template.
    let is_plain = |text: &&str| {
        text.len() <= MAX_TEXT_BYTES
            && *text != MASK
            && (kind == Kind::Secret || !text.contains("(("))
            && !text.contains(|c: char| c.is_control() && !matches!(c, '\t' | '\n' | '\r'))
    };
    spec.data.remove(DATA_KEY);
    spec.binary_data.remove(DATA_KEY);
    match str::from_utf8(&bytes).ok().filter(is_plain) {
        Some(text) => spec.data.insert(DATA_KEY.to_owned(), text.to_owned()),
        None => spec.binary_data.insert(DATA_KEY.to_owned(), STANDARD.encode(bytes)),
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(name: &str, content: &[u8]) -> Value {
        json!({ "Name": name, "Data": STANDARD.encode(content) })
    }

    fn data(definition: &Definition) -> &DataSpec {
        let (Spec::Secret(data) | Spec::Resource(data)) = &definition.spec else { panic!() };
        data
    }

    #[test]
    fn any_content_is_kept_and_only_plain_text_is_stored_as_text() {
        for (kind, bytes, is_text) in [
            (Kind::Secret, &b"a((b\n"[..], true),
            (Kind::Secret, MASK.as_bytes(), false),
            (Kind::Secret, b"\xff\xfe", false),
            (Kind::Resource, b"a: {{ b }}\r\n", true),
            (Kind::Resource, b"$((1 + 1))", false),
            (Kind::Resource, b"\0", false),
        ] {
            let definition = to_definition(kind, &spec("a", bytes), "id").unwrap();
            assert_eq!(content(data(&definition)).unwrap(), bytes);
            assert_eq!(data(&definition).binary_data.is_empty(), is_text, "{bytes:?}");
        }
    }

    #[test]
    fn the_content_of_a_secret_is_only_in_its_spec() {
        let secret = to_definition(Kind::Secret, &spec("Db.pw", b"hunter2"), "id").unwrap();
        assert_eq!(current_spec(&secret), json!({ "Name": "Db.pw", "Labels": {} }));
        assert_eq!(secret.meta.annotations[DOCKER_REQUEST], r#"{"Name":"Db.pw","Labels":{}}"#);
        let config = to_definition(Kind::Resource, &spec("a", b"x"), "id").unwrap();
        assert_eq!(current_spec(&config)["Data"], "eA==");
    }

    #[test]
    fn limits_names_and_drivers_are_checked() {
        let error = |kind, spec: Value| to_definition(kind, &spec, "id").err().map(|it| it.0);
        for (kind, limit) in [(Kind::Secret, 512_000), (Kind::Resource, 1_024_000)] {
            assert_eq!(error(kind, spec("a", &vec![0; limit - 1])), None);
            for size in [0, limit] {
                let message = error(kind, spec("a", &vec![0; size])).unwrap();
                assert!(message.ends_with(&format!("less than {limit} bytes")), "{message}");
            }
        }
        for (spec, expected) in [
            (spec("", b"x"), "name must be provided"),
            (spec("a b", b"x"), "invalid name"),
            (spec("a_", b"x"), "invalid name"),
            (
                json!({ "Name": "a", "Data": "eA==", "Labels": { "io.smr.secrets.on-change": "" } }),
                "is read only directly in a service",
            ),
            (spec(&"a".repeat(65), b"x"), "invalid name"),
            (json!({ "Name": "a", "Data": "hunter2!" }), "illegal base64"),
            (json!({ "Name": "a", "Driver": { "Name": "vault" } }), "secret drivers"),
            (
                json!({ "Name": "a", "Data": "e3s=", "Templating": { "Name": "golang" } }),
                "template drivers",
            ),
            (json!([]), "name must be provided"),
        ] {
            assert!(error(Kind::Secret, spec).unwrap().contains(expected), "{expected}");
        }
    }

    #[test]
    fn a_template_is_accepted_only_while_it_has_no_actions() {
        let mut sent = spec("a", b"plain");
        sent["Templating"] = json!({ "Name": "golang" });
        let config = to_definition(Kind::Resource, &sent, "id").unwrap();
        assert_eq!(current_spec(&config)["Templating"], sent["Templating"]);
        let raw = to_definition(Kind::Resource, &spec("a", b"{{.Node.ID}}"), "id").unwrap();
        sent["Data"] = Value::Null;
        assert!(updated(&config, &sent).is_ok() && updated(&raw, &sent).is_err());
    }

    #[test]
    fn only_the_stack_that_created_a_secret_or_config_changes_its_content() {
        let of = |stack: &str, content| {
            let mut spec = spec("password", content);
            spec["Labels"] = json!({ STACK_LABEL: stack });
            spec
        };
        for kind in [Kind::Secret, Kind::Resource] {
            let first = to_definition(kind, &of("prod", b"one"), "id").unwrap();
            let refused = updated(&first, &of("staging", b"two")).unwrap_err().0;
            assert!(refused.contains("belongs to the stack prod"), "{refused}");
            assert_eq!(updated(&first, &of("staging", b"one")).unwrap(), first, "it stays prod's");
            assert_ne!(updated(&first, &of("prod", b"two")).unwrap().spec, first.spec);
            let by_hand = to_definition(kind, &spec("password", b"one"), "id").unwrap();
            assert!(updated(&by_hand, &of("prod", b"two")).is_err());
        }
    }

    #[test]
    fn an_update_changes_only_what_differs() {
        let first = to_definition(Kind::Secret, &spec("app_a", b"one"), "id").unwrap();
        assert_eq!(updated(&first, &spec("app_a", b"one")).unwrap(), first);
        let labels = json!({ "Name": "app_a", "Labels": { identity::STACK_LABEL: "app" } });
        let labelled = updated(&first, &labels).unwrap();
        assert_eq!((labelled.key(), &labelled.spec), (first.key(), &first.spec));
        assert_eq!(current_spec(&labelled), labels);
        let binary = updated(&first, &spec("app_a", b"\xff")).unwrap();
        assert_eq!((data(&binary).data.len(), content(data(&binary))), (0, Some(vec![0xff])));
        assert!(updated(&first, &spec("b", b"one")).is_err());
        assert!(updated(&first, &spec("app_a", b"")).is_err());
    }
}
