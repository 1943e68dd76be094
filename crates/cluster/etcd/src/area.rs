//! The keys that clients may read and write, and the mapping from stored keys and values to visible
//! ones.
//!
//! | visible key | stored key | access |
//! |---|---|---|
//! | `/coreos.com/network/...` | the same | read and write |
//! | `/<prefix>/<version>/kind/custom/<group>/<name>` | that of the `custom` object | read |
//!
//! The mapping preserves order, so a visible range corresponds to one stored range per area.
//! Unrelated stored keys in that range are filtered out.

use serde_json::Value;
use smr_model::{Kind, ObjectKey};
use smr_state::{Event, KeyRange, KeyValue};

use crate::{
    Access,
    span::{Span, text_range},
};

/// The only prefix that clients may write to.
pub(crate) const NETWORK_PREFIX: &str = smr_keyspace::FLANNEL_PREFIX;
/// First key after that prefix.
pub(crate) const NETWORK_END: &str = "/coreos.com/network0";
/// The start of the stored keys of objects.
const OBJECTS: &str = smr_keyspace::OBJECTS.prefix();
/// First key after all objects.
const OBJECTS_END: &str = "/smr/object0";
/// Object prefixes that would collide with other areas, as inclusive start and exclusive end.
const HIDDEN_PREFIXES: [(&str, &str); 2] =
    [("coreos.com/network/", "coreos.com/network0"), ("smr/", "smr0")];
/// The part of an object's visible key between version and group.
const CUSTOM_SEGMENT: &[u8] = b"kind/custom/";

/// The stored keys behind a visible range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    /// Range in the network area.
    pub(crate) network: Option<KeyRange>,
    /// Range of stored objects, of any kind.
    pub(crate) views: Option<KeyRange>,
}

impl Target {
    /// Resolves the part of `span` that a client may see.
    pub(crate) fn new(access: Access, span: &Span) -> Self {
        let network = match access {
            Access::Full | Access::ReadOnly => span.clip(NETWORK_PREFIX, NETWORK_END),
            Access::ReadOnlyViews => None,
        };
        Self { network, views: views(span) }
    }

    /// Returns whether a stored key is in the target.
    pub(crate) fn contains(&self, stored: &str) -> bool {
        let inside = |range: &Option<KeyRange>| range.as_ref().is_some_and(|r| r.contains(stored));
        inside(&self.network) || inside(&self.views)
    }

    /// Returns one stored range that covers the target, or an impossible key if nothing is visible.
    pub(crate) fn cover(&self) -> KeyRange {
        match (&self.network, &self.views) {
            (Some(range), None) | (None, Some(range)) => range.clone(),
            (Some(_), Some(_)) => {
                KeyRange::Range { start: NETWORK_PREFIX.to_owned(), end: OBJECTS_END.to_owned() }
            }
            (None, None) => impossible_key(),
        }
    }

    /// Returns the stored range if every key in it is visible, as compares require.
    pub(crate) fn exact(&self) -> Option<KeyRange> {
        match (&self.network, &self.views) {
            (None, None) => Some(impossible_key()),
            (Some(range), None) => Some(range.clone()),
            (None, Some(range)) => only_visible(range).then(|| range.clone()),
            (Some(_), Some(_)) => None,
        }
    }
}

/// Returns a key that can never exist.
pub(crate) fn impossible_key() -> KeyRange {
    KeyRange::key("")
}

/// Returns whether clients may write every key of `span`.
pub(crate) fn writable(access: Access, span: &Span) -> bool {
    access == Access::Full && span.within(NETWORK_PREFIX, NETWORK_END)
}

/// Returns the stored range of the objects in a visible range.
fn views(span: &Span) -> Option<KeyRange> {
    if span.single {
        let key = std::str::from_utf8(&span.start).ok()?;
        return Some(smr_keyspace::OBJECTS.key(parse_view(key)?).range());
    }
    let start = stored_bound(&span.start);
    let end = span.end.as_deref().map_or_else(|| OBJECTS_END.as_bytes().to_vec(), stored_bound);
    // Skip a range that contains only hidden objects.
    let is_hidden = HIDDEN_PREFIXES.iter().any(|(from, to)| {
        let (from, to) = (format!("{OBJECTS}{from}"), format!("{OBJECTS}{to}"));
        start.as_slice() >= from.as_bytes() && end.as_slice() <= to.as_bytes()
    });
    if is_hidden { None } else { text_range(&start, &end) }
}

/// Parses a visible key into its object key.
fn parse_view(key: &str) -> Option<ObjectKey> {
    let mut parts = key.strip_prefix('/')?.split('/');
    let (prefix, version) = (parts.next()?, parts.next()?);
    if parts.next()? != "kind" || parts.next()? != "custom" {
        return None;
    }
    let mut object = ObjectKey::new(Kind::Custom, parts.next()?, parts.next()?);
    object.prefix = format!("{prefix}/{version}");
    let is_valid = parts.next().is_none()
        && [prefix, version, &object.group, &object.name].iter().all(|part| !part.is_empty());
    (is_valid && is_shown(&object)).then_some(object)
}

/// Returns the visible key of an object, unless it is hidden.
fn view_key(object: &ObjectKey) -> Option<String> {
    is_shown(object)
        .then(|| format!("/{}/kind/custom/{}/{}", object.prefix, object.group, object.name))
}

fn is_shown(object: &ObjectKey) -> bool {
    object.kind == Kind::Custom
        && HIDDEN_PREFIXES.iter().all(|(from, _)| !format!("{}/", object.prefix).starts_with(from))
}

/// Maps a visible bound to a stored one, such that an object sorts after it if its visible key
/// sorts after `bound`.
fn stored_bound(bound: &[u8]) -> Vec<u8> {
    let Some(rest) = bound.strip_prefix(b"/") else {
        let all = if bound < b"/".as_slice() { OBJECTS } else { OBJECTS_END };
        return all.as_bytes().to_vec();
    };
    let mut slashes = rest.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    let Some((second, _)) = slashes.nth(1) else { return [OBJECTS.as_bytes(), rest].concat() };
    let (head, tail) = rest.split_at(second + 1);
    match tail.strip_prefix(CUSTOM_SEGMENT) {
        Some(tail) => [OBJECTS.as_bytes(), head, b"custom/", tail].concat(),
        None if tail < CUSTOM_SEGMENT => [OBJECTS.as_bytes(), head, b"custom/"].concat(),
        None => [OBJECTS.as_bytes(), head, b"custom0"].concat(),
    }
}

/// Returns whether a stored range is within the `custom` objects of one visible prefix.
fn only_visible(range: &KeyRange) -> bool {
    let (start, end) = range.bounds();
    let Ok(start) = String::from_utf8(start) else { return false };
    let Some(rest) = start.strip_prefix(OBJECTS) else { return false };
    let mut parts = rest.splitn(4, '/');
    let (Some(prefix), Some(version), Some("custom"), Some(_)) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return false;
    };
    let mut probe = ObjectKey::new(Kind::Custom, "", "");
    probe.prefix = format!("{prefix}/{version}");
    let last = format!("{OBJECTS}{prefix}/{version}/custom0");
    is_shown(&probe) && end.is_some_and(|end| end.as_slice() <= last.as_bytes())
}

/// Converts a stored key-value pair to its visible form, or returns `None` if it is hidden.
pub(crate) fn to_visible(kv: KeyValue) -> Option<KeyValue> {
    if kv.key.starts_with(NETWORK_PREFIX) {
        return Some(kv);
    }
    let key = view_key(&smr_keyspace::OBJECTS.parse(&kv.key)?)?;
    let value = if kv.value.is_empty() { Vec::new() } else { definition(&kv.value) };
    Some(KeyValue { key, value, ..kv })
}

/// Returns whether a stored key is visible to clients.
pub(crate) fn is_visible(stored: &str) -> bool {
    stored.starts_with(NETWORK_PREFIX)
        || smr_keyspace::OBJECTS.parse(stored).is_some_and(|object| is_shown(&object))
}

/// Converts an event to its visible form.
pub(crate) fn to_visible_event(event: Event) -> Option<Event> {
    Some(Event {
        kind: event.kind,
        kv: to_visible(event.kv)?,
        prev: event.prev.and_then(to_visible),
    })
}

/// Extracts the definition from an object's record, as its author wrote it. Returns an empty value
/// if the record has encrypted fields or cannot be parsed.
fn definition(record: &[u8]) -> Vec<u8> {
    let Ok(Value::Object(mut record)) = serde_json::from_slice(record) else { return Vec::new() };
    if record.get("sealed").is_some_and(|sealed| !sealed.is_null()) {
        return Vec::new();
    }
    record.remove("definition").map(|value| value.to_string().into_bytes()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn target(key: &str, end: &str) -> Target {
        Target::new(Access::Full, &Span::new(key.as_bytes(), end.as_bytes()))
    }

    #[test]
    fn the_network_and_views_are_found_and_nothing_else() {
        assert_eq!(
            target("/coreos.com/network/config", ""),
            Target { network: Some(KeyRange::key("/coreos.com/network/config")), views: None }
        );
        assert_eq!(
            target("/traefik.io/v1/kind/custom/traefik/dynamic", "").views,
            Some(KeyRange::key("/smr/object/traefik.io/v1/custom/traefik/dynamic"))
        );
        let prefix = target("/traefik.io/v1/kind/custom/", "/traefik.io/v1/kind/custom0");
        let stored = KeyRange::prefix("/smr/object/traefik.io/v1/custom/");
        assert_eq!(prefix, Target { network: None, views: Some(stored.clone()) });
        assert_eq!(prefix.exact(), Some(stored));

        for key in ["/smr/token/x", "/smr/object/a/b/custom/g/n", "/a/b/kind/secret/g/n", "x"] {
            assert_eq!(target(key, ""), Target { network: None, views: None }, "{key}");
        }
        // The whole network prefix maps to the network area only, as transactions require.
        let network = KeyRange::prefix(NETWORK_PREFIX);
        assert_eq!(target(NETWORK_PREFIX, NETWORK_END).exact(), Some(network));
        // An object whose key would fall into another area is hidden.
        assert_eq!(target("/coreos.com/network/kind/custom/g/n", "").views, None);
        assert_eq!(target("/smr/x/kind/custom/g/n", "").views, None);

        let all = target("\0", "\0");
        assert_eq!(all.network, Some(KeyRange::prefix(NETWORK_PREFIX)));
        assert_eq!(all.views, Some(KeyRange::prefix(OBJECTS)));
        assert_eq!(all.exact(), None);
        let views = Target::new(Access::ReadOnlyViews, &Span::new(b"\0", b"\0"));
        assert_eq!(views.network, None);
    }

    #[test]
    fn only_what_is_named_is_shown() {
        let kv = |key: &str, value: &str| KeyValue {
            key: key.to_owned(),
            value: value.into(),
            mod_revision: 7,
            ..KeyValue::default()
        };
        let record = r#"{"uid":"u","generation":1,"definition":{"kind":"custom","spec":{"b":"(( x ))","a":1}}}"#;
        let shown = to_visible(kv("/smr/object/traefik.io/v1/custom/g/n", record)).unwrap();
        assert_eq!(shown.key, "/traefik.io/v1/kind/custom/g/n");
        assert_eq!(shown.value, br#"{"kind":"custom","spec":{"b":"(( x ))","a":1}}"#);
        assert_eq!(shown.mod_revision, 7);
        for hidden in [
            "/smr/object/a/b/secret/g/n",
            "/smr/object/a/b/configuration/g/n",
            "/smr/token/1",
            "/coreos.com/networks",
        ] {
            assert_eq!(to_visible(kv(hidden, record)), None, "{hidden}");
            assert!(!is_visible(hidden), "{hidden}");
        }
        let sealed = record.replace("\"definition\"", "\"sealed\":\"x\",\"definition\"");
        assert!(to_visible(kv("/smr/object/a/b/custom/g/n", &sealed)).unwrap().value.is_empty());
    }

    fn element() -> impl Strategy<Value = String> {
        "[a-l/]{1,3}|kind|custom|custom0|kind/custom"
            .prop_map(|text| text.replace('/', ""))
            .prop_filter("not empty", |text| !text.is_empty())
    }

    proptest! {
        #[test]
        fn a_visible_range_finds_the_objects_in_it(
            parts in proptest::collection::vec(element(), 4),
            start in "/?([a-l]{0,3}/){0,3}(kind/custom/)?[a-l0/]{0,4}",
            end in "/?([a-l]{0,3}/){0,3}(kind/custom/)?[a-l0/]{0,4}",
        ) {
            let mut object = ObjectKey::new(Kind::Custom, &parts[2], &parts[3]);
            object.prefix = format!("{}/{}", parts[0], parts[1]);
            let visible = view_key(&object).unwrap();
            prop_assert_eq!(parse_view(&visible), Some(object.clone()));
            for (start, end) in [(&start, &end), (&visible, &end), (&start, &visible)] {
                prop_assume!(!end.is_empty());
                let inside = visible >= *start && visible < *end;
                let found = target(start, end).views;
                let stored = smr_keyspace::OBJECTS.path(&object);
                prop_assert_eq!(inside, found.is_some_and(|range| range.contains(&stored)));
            }
        }
    }
}
