//! The forms of keys: the elements that follow a table's prefix, separated by `/`.
//!
//! Validation rejects names that contain `/`.

use std::fmt::Write as _;

use smr_model::{DEFAULT_PREFIX, Kind, ObjectKey, ReplicaKey, ServiceKey};

/// The form of a table's keys.
pub trait Key {
    /// A key of this form, taken apart.
    type Parsed;

    /// Parses the first elements of `text`, and leaves what follows them.
    fn take(text: &mut &str) -> Option<Self::Parsed>;

    /// Returns the key that belongs to `object` or, with a final `/`, the start of those that do.
    fn of_object(_object: &ObjectKey) -> Option<String> {
        None
    }
}

/// A value that can be written as a key of the form `K`. It need not own its parts.
pub trait AsKey<K> {
    /// Appends the elements to `text`.
    fn write(&self, text: &mut String);
}

/// Forms that begin with the group and name of a `containers` object.
pub trait OfService: Key {}

/// `<group>/<name>`. It has no room for the object's prefix: see [`service_of`].
#[derive(Debug)]
pub enum Service {}

/// All the rest of the key, which may contain `/`.
#[derive(Debug)]
pub enum Text {}

/// A group, as one element of a key.
#[derive(Debug)]
pub enum Group {}

/// A number of at least `DIGITS` digits, so that keys sort by it.
#[derive(Debug)]
pub enum Padded<const DIGITS: usize> {}

/// A name from [`smr_model::full_image_name`], with `!` in place of `/`.
#[derive(Debug)]
pub enum ImageName {}

/// Returns the [`Service`] key of an object, if nodes run it.
///
/// A `containers` object with a foreign prefix is only stored. It has no such key, because the rows
/// under its group and name belong to the object with the default prefix.
pub fn service_of(object: &ObjectKey) -> Option<(&str, &str)> {
    let runs = object.kind == Kind::Containers && object.prefix == DEFAULT_PREFIX;
    runs.then_some((&object.group, &object.name))
}

/// Takes the next element. A `/` that ends the key is left, so that the key is rejected.
fn element<'a>(text: &mut &'a str) -> Option<&'a str> {
    let (first, rest) = match text.split_once('/') {
        Some((first, "")) => (first, "/"),
        Some(parts) => parts,
        None => (*text, ""),
    };
    *text = rest;
    (!first.is_empty()).then_some(first)
}

fn append(text: &mut String, elements: std::fmt::Arguments<'_>) {
    text.write_fmt(elements).expect("a string accepts any text");
}

impl<K, T: AsKey<K> + ?Sized> AsKey<K> for &T {
    fn write(&self, text: &mut String) {
        T::write(self, text);
    }
}

/// The id of a node.
impl Key for u64 {
    type Parsed = Self;

    fn take(text: &mut &str) -> Option<Self> {
        element(text)?.parse().ok()
    }
}

impl AsKey<u64> for u64 {
    fn write(&self, text: &mut String) {
        append(text, format_args!("{self}"));
    }
}

impl<const DIGITS: usize> Key for Padded<DIGITS> {
    type Parsed = u64;

    fn take(text: &mut &str) -> Option<u64> {
        u64::take(text)
    }
}

impl<const DIGITS: usize> AsKey<Padded<DIGITS>> for u64 {
    fn write(&self, text: &mut String) {
        append(text, format_args!("{self:0width$}", width = DIGITS));
    }
}

impl Key for Text {
    type Parsed = String;

    fn take(text: &mut &str) -> Option<String> {
        Some(std::mem::take(text).to_owned())
    }
}

impl AsKey<Text> for str {
    fn write(&self, text: &mut String) {
        text.push_str(self);
    }
}

impl AsKey<Text> for String {
    fn write(&self, text: &mut String) {
        text.push_str(self);
    }
}

impl Key for Group {
    type Parsed = String;

    fn take(text: &mut &str) -> Option<String> {
        element(text).map(str::to_owned)
    }
}

impl AsKey<Group> for str {
    fn write(&self, text: &mut String) {
        text.push_str(self);
    }
}

impl AsKey<Group> for String {
    fn write(&self, text: &mut String) {
        text.push_str(self);
    }
}

impl Key for ImageName {
    type Parsed = String;

    fn take(text: &mut &str) -> Option<String> {
        Some(element(text)?.replace('!', "/"))
    }
}

impl AsKey<ImageName> for String {
    fn write(&self, text: &mut String) {
        // Image names never contain `!`.
        text.push_str(&self.replace('/', "!"));
    }
}

impl Key for Kind {
    type Parsed = Self;

    fn take(text: &mut &str) -> Option<Self> {
        let name = element(text)?;
        Self::ALL.into_iter().find(|kind| kind.as_str() == name)
    }
}

impl AsKey<Kind> for Kind {
    fn write(&self, text: &mut String) {
        text.push_str(self.as_str());
    }
}

impl Key for Service {
    type Parsed = ServiceKey;

    fn take(text: &mut &str) -> Option<Self::Parsed> {
        Some(ServiceKey::new(element(text)?, element(text)?))
    }

    fn of_object(object: &ObjectKey) -> Option<String> {
        service_of(object).map(|(group, name)| format!("{group}/{name}"))
    }
}

impl AsKey<Service> for ServiceKey {
    fn write(&self, text: &mut String) {
        text.extend([&*self.group, "/", &*self.name]);
    }
}

impl<G: AsRef<str>, N: AsRef<str>> AsKey<Service> for (G, N) {
    fn write(&self, text: &mut String) {
        text.extend([self.0.as_ref(), "/", self.1.as_ref()]);
    }
}

/// `<group>/<name>/<index>`.
impl Key for ReplicaKey {
    type Parsed = Self;

    fn take(text: &mut &str) -> Option<Self> {
        Some(Self::new(element(text)?, element(text)?, element(text)?.parse().ok()?))
    }

    fn of_object(object: &ObjectKey) -> Option<String> {
        Some(Service::of_object(object)? + "/")
    }
}

impl AsKey<ReplicaKey> for ReplicaKey {
    fn write(&self, text: &mut String) {
        append(text, format_args!("{}/{}/{}", self.group, self.name, self.index));
    }
}

/// `<prefix>/<version>/<kind>/<group>/<name>`.
impl Key for ObjectKey {
    type Parsed = Self;

    fn take(text: &mut &str) -> Option<Self> {
        let (prefix, version, kind) = (element(text)?, element(text)?, Kind::take(text)?);
        let ServiceKey { group, name } = Service::take(text)?;
        Some(Self { prefix: format!("{prefix}/{version}"), kind, group, name })
    }

    fn of_object(object: &ObjectKey) -> Option<String> {
        let mut text = String::new();
        object.write(&mut text);
        Some(text)
    }
}

impl AsKey<ObjectKey> for ObjectKey {
    fn write(&self, text: &mut String) {
        text.extend([&self.prefix, "/", self.kind.as_str(), "/", &self.group, "/", &self.name]);
    }
}

/// One form after the other.
impl<A: Key, B: Key> Key for (A, B) {
    type Parsed = (A::Parsed, B::Parsed);

    fn take(text: &mut &str) -> Option<Self::Parsed> {
        Some((A::take(text)?, B::take(text)?))
    }

    fn of_object(object: &ObjectKey) -> Option<String> {
        Some(format!("{}/", A::of_object(object)?.trim_end_matches('/')))
    }
}

impl<A, B, First: AsKey<A>, Second: AsKey<B>> AsKey<(A, B)> for (First, Second) {
    fn write(&self, text: &mut String) {
        self.0.write(text);
        text.push('/');
        self.1.write(text);
    }
}

impl OfService for ReplicaKey {}
impl<B: Key> OfService for (ReplicaKey, B) {}
impl<B: Key> OfService for (Service, B) {}
