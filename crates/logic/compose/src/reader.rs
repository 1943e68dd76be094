//! Parsing of one file's YAML into typed values, with a source location for every error.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use smr_model::{
    field_path,
    tree::{Content, Entry, Node, Position, nearest},
    unread_extension,
};

use crate::{
    budget::LimitExceeded,
    files,
    location::{Located, SourceFile, SourceLocation},
    report::Report,
};

/// A type of the Compose Specification. Defines how it is parsed, how overrides merge into it, and
/// when the normal form omits it.
pub(crate) trait Read: Sized {
    /// Whether a null value clears the value from an earlier file, as `!reset` does.
    const NULL_RESETS: bool = false;

    /// Parses a value in any of its syntaxes and reports errors.
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self>;

    /// Merges in the value from a later file.
    #[must_use]
    fn merge(self, overlay: Self) -> Self {
        drop(self);
        overlay
    }

    /// Returns whether the value is equivalent to an absent field.
    fn is_default(&self) -> bool {
        false
    }

    /// Returns the value that null stands for; by default, an absent field.
    fn from_null() -> Option<Self> {
        None
    }

    /// Returns the value that a bare name stands for, if a list of names may replace the mapping.
    fn from_bare_name() -> Option<Self> {
        None
    }

    /// Returns the approximate heap size in bytes.
    fn weight(&self) -> usize {
        0
    }
}

/// The fields of a mapping that are tagged `!reset` or `!override`.
#[derive(Clone, Default)]
pub struct MergeTags {
    reset: BTreeSet<String>,
    replaced: BTreeSet<String>,
}

impl MergeTags {
    /// Creates marks as if these fields were tagged `!reset`.
    pub(crate) fn resetting(fields: &[&str]) -> Self {
        Self { reset: fields.iter().map(|it| (*it).to_owned()).collect(), ..Self::default() }
    }

    /// Merges one field, applying these marks from the later file.
    pub(crate) fn merge<T: Read>(
        &self,
        name: &str,
        base: Option<Located<T>>,
        overlay: Option<Located<T>>,
    ) -> Option<Located<T>> {
        let base = base.filter(|_| !self.reset.contains(name) && !self.replaced.contains(name));
        match (base, overlay) {
            (Some(base), Some(overlay)) => {
                Some(Located { location: overlay.location, value: base.value.merge(overlay.value) })
            }
            (base, overlay) => overlay.or(base),
        }
    }

    /// Returns whether the later file discards the earlier value of the field.
    pub(crate) fn drops(&self, name: &str) -> bool {
        self.reset.contains(name) || self.replaced.contains(name)
    }
}

/// The parser state for one file.
pub(crate) struct Reader<'a> {
    pub(crate) source: &'a Arc<SourceFile>,
    pub(crate) report: &'a mut Report,
    /// The directory that `~` expands to.
    pub(crate) home: Option<&'a str>,
    path: String,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(
        source: &'a Arc<SourceFile>,
        home: Option<&'a str>,
        report: &'a mut Report,
    ) -> Self {
        Self { source, report, home, path: String::new() }
    }

    pub(crate) fn location(&self, at: Position) -> SourceLocation {
        SourceLocation { source: Arc::clone(self.source), line: at.line, column: at.column }
    }

    /// Returns the location of the value if it is on the same line as its key, otherwise that of
    /// the key.
    fn entry_location(&self, entry: &Entry) -> SourceLocation {
        let value = entry.value.position;
        self.location(if value.line == entry.position.line { value } else { entry.position })
    }

    /// Runs `read` with `name` appended to the field path. A name in brackets is a list index.
    pub(crate) fn within<T>(&mut self, name: &str, read: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.path.len();
        let part = if name.starts_with('[') { name.to_owned() } else { field_path("", name) };
        if outer > 0 && !part.starts_with('[') {
            self.path.push('.');
        }
        self.path.push_str(&part);
        let value = read(self);
        self.path.truncate(outer);
        value
    }

    pub(crate) fn error(&mut self, node: &Node, message: &str, hint: &str) {
        let location = self.location(node.position);
        self.report.error(&location, &self.path, message, hint);
    }

    pub(crate) fn warning(&mut self, node: &Node, message: &str, hint: &str) {
        let location = self.location(node.position);
        self.report.warning(&location, &self.path, message, hint);
    }

    /// Reports a value that is read as in Compose, but must not be deployed.
    pub(crate) fn defer_error(&mut self, node: &Node, message: &str, hint: &str) {
        let location = self.location(node.position);
        self.report.defer_error(&location, &self.path, message, hint);
    }

    /// Charges one `T` to the budget and returns whether it fits. A few bytes of input can expand
    /// to a large value.
    pub(crate) fn charge<T>(&mut self, node: &Node) -> bool {
        self.charge_bytes(node, size_of::<Located<T>>())
    }

    pub(crate) fn charge_bytes(&mut self, node: &Node, bytes: usize) -> bool {
        let charged = self.report.meter.charge(bytes);
        self.fits(node, &charged)
    }

    /// Charges the ports of a range before it is expanded, and returns whether they fit.
    pub(crate) fn charge_ports(&mut self, node: &Node, count: usize) -> bool {
        let charged = self.report.meter.charge_ports(count);
        self.fits(node, &charged)
    }

    fn fits(&mut self, node: &Node, charged: &Result<(), LimitExceeded>) -> bool {
        if let Err(excess) = charged {
            let location = self.location(node.position);
            self.report.report_limit(&location, &self.path, excess);
        }
        charged.is_ok()
    }

    /// Returns the entries of a mapping, or reports an error.
    pub(crate) fn entries<'n>(&mut self, node: &'n Node) -> Option<&'n [Entry]> {
        match &node.content {
            Content::Map(entries) => Some(entries),
            _ => {
                let message = format!("expected a mapping, found {}", describe_node(node));
                let hint = match node.content {
                    Content::Scalar { .. } => "write `KEY: VALUE` below it, indented further",
                    _ => "write `KEY: VALUE` without `-`",
                };
                self.error(node, &message, hint);
                None
            }
        }
    }

    /// Returns the text of a scalar. Numbers keep their original spelling.
    pub(crate) fn text<'n>(&mut self, node: &'n Node) -> Option<&'n str> {
        self.check_tag(node);
        match &node.content {
            Content::Scalar { text, .. } => Some(text),
            _ => {
                self.error(node, &format!("expected a string, found {}", describe_node(node)), "");
                None
            }
        }
    }

    /// Reports tags, quotes and invisible characters that are probably unintended.
    fn check_tag(&mut self, node: &Node) {
        if let Some(tag) = node.tag().filter(|tag| !matches!(*tag, "!reset" | "!override")) {
            let message = format!("unknown YAML tag `{tag}`");
            let hint =
                "quote strings that start with `!`; Compose supports only `!reset` and `!override`";
            self.error(node, &message, hint);
        }
        if let Some((severity, message, hint)) = node.anomaly_issue() {
            let location = self.location(node.position);
            self.report.add(severity, &location, &self.path, &message, &hint);
        }
    }

    /// Parses the value of a field and records its tag in `marks`.
    pub(crate) fn field<T: Read>(
        &mut self,
        entry: &Entry,
        marks: &mut MergeTags,
    ) -> Option<Located<T>> {
        match entry.value.tag() {
            Some("!reset") => {
                marks.reset.insert(entry.key.clone());
                return None;
            }
            Some("!override") => drop(marks.replaced.insert(entry.key.clone())),
            _ if T::NULL_RESETS && entry.value.is_null() => {
                marks.reset.insert(entry.key.clone());
            }
            _ => {}
        }
        if self.report.should_stop() || !self.charge::<T>(&entry.value) {
            return None;
        }
        let value = self.within(&entry.key, |reader| {
            if entry.value.is_null() { T::from_null() } else { T::read(&entry.value, reader) }
        })?;
        Some(Located { location: self.entry_location(entry), value })
    }

    /// Passes over an `x-` key that is not read here, and refuses one that seems meant for smr. With an
    /// anchor it is a template, whatever its name.
    pub(crate) fn skip_extension(&mut self, entry: &Entry) {
        let Some(correction) = unread_extension(&entry.key).filter(|_| !entry.has_anchor) else {
            return;
        };
        let (location, path) = (self.location(entry.position), field_path(&self.path, &entry.key));
        let hint = format!(
            "{correction}; if it is not meant for smr, give it a YAML anchor, as in `{}: &other`",
            entry.key
        );
        self.report.defer_error(&location, &path, "would have no effect", &hint);
    }

    /// Reports a field that is not in the Compose Specification.
    pub(crate) fn unknown(&mut self, entry: &Entry, known: &[&str], misplaced: &[(&str, &[&str])]) {
        if self.report.should_stop() {
            return;
        }
        if entry.key.starts_with("x-") {
            return self.skip_extension(entry);
        }
        let location = self.location(entry.position);
        let path = field_path(&self.path, &entry.key);
        if self.path.is_empty() && is_service(&entry.value) {
            let hint = "write `services:` above it, and indent the services below that";
            return self.report.error(&location, &path, "is a service outside of `services`", hint);
        }
        let hint = match nearest(&entry.key, known.iter().copied()) {
            Some(suggestion) => format!("did you mean `{suggestion}`?"),
            None => match misplaced.iter().find(|(_, names)| names.contains(&entry.key.as_str())) {
                Some((what, _)) => (*what).to_owned(),
                None if known.len() < 16 => format!("valid fields: {}", known.join(", ")),
                None => "prefix the name with `x-` if it is an extension field".to_owned(),
            },
        };
        self.report.error(&location, &path, "unknown field", &hint);
    }

    /// Resolves a host path against the file's directory or `~`, and returns whether it was
    /// relative.
    pub(crate) fn resolve_path(&self, text: &str) -> (PathBuf, bool) {
        if let Some(rest) = text.strip_prefix('~')
            && let Some(home) = self.home
            && (rest.is_empty() || rest.starts_with('/'))
        {
            return (files::resolve(Path::new(home), rest.trim_start_matches('/')), true);
        }
        (files::resolve(&self.source.dir, text), !text.starts_with('/'))
    }
}

/// Returns whether a node looks like a service.
pub(crate) fn is_service(node: &Node) -> bool {
    match &node.content {
        Content::Map(entries) => {
            entries.iter().any(|it| matches!(it.key.as_str(), "image" | "build"))
        }
        _ => false,
    }
}

/// Describes the type of a node for messages.
pub(crate) fn describe_node(node: &Node) -> &'static str {
    match &node.content {
        _ if node.is_null() => "nothing",
        Content::Scalar { .. } => "a string",
        Content::List(_) => "a list",
        Content::Map(_) => "a mapping",
    }
}

/// Declares a mapping of the Compose Specification from its field names and types. The mapping is
/// parsed, merged and serialized field by field.
macro_rules! fields {
    (@name $field:ident) => { stringify!($field) };
    (@name $field:ident $name:literal) => { $name };
    ($(#[$meta:meta])* $type:ident { $($field:ident $(as $name:literal)?: $of:ty,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Default)]
        #[allow(unreachable_pub, reason = "some generated types are private to their module")]
        pub struct $type {
            $(
                #[doc = concat!("`", $crate::reader::fields!(@name $field $($name)?), "`.")]
                pub $field: Option<$crate::location::Located<$of>>,
            )*
            /// The fields tagged `!reset` or `!override`.
            pub marks: $crate::reader::MergeTags,
        }

        #[allow(unreachable_pub, reason = "some generated types are private to their module")]
        impl $type {
            /// The names of the fields.
            pub const FIELDS: &[&str] = &[$($crate::reader::fields!(@name $field $($name)?),)*];

            /// Parses the fields. Unknown fields are errors; `elsewhere` has hints for misplaced
            /// ones.
            pub(crate) fn read_fields(
                node: &smr_model::tree::Node,
                reader: &mut $crate::reader::Reader<'_>,
                elsewhere: &[(&str, &[&str])],
            ) -> Option<Self> {
                let mut this = Self::default();
                for entry in reader.entries(node)? {
                    $(
                        if entry.key == $crate::reader::fields!(@name $field $($name)?) {
                            this.$field = reader.field(entry, &mut this.marks);
                            continue;
                        }
                    )*
                    reader.unknown(entry, Self::FIELDS, elsewhere);
                }
                Some(this)
            }

            /// Returns the approximate heap size in bytes.
            #[allow(dead_code, reason = "some types are never copied")]
            pub(crate) fn weight_of_fields(&self) -> usize {
                0 $(+ self.$field.as_ref().map_or(0, |it| $crate::reader::Read::weight(&it.value)))*
            }

            /// Merges in the fields from a later file.
            #[must_use]
            #[allow(dead_code, reason = "some types are never merged")]
            pub(crate) fn merge_fields(self, over: Self) -> Self {
                let marks = over.marks;
                Self {
                    $(
                        $field: marks.merge(
                            $crate::reader::fields!(@name $field $($name)?),
                            self.$field,
                            over.$field,
                        ),
                    )*
                    marks,
                }
            }
        }

        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                use serde::ser::SerializeMap as _;
                let mut map = serializer.serialize_map(None)?;
                $(
                    if let Some(field) = &self.$field
                        && !$crate::reader::Read::is_default(&field.value)
                    {
                        let name = $crate::reader::fields!(@name $field $($name)?);
                        map.serialize_entry(name, &field.value)?;
                    }
                )*
                map.end()
            }
        }
    };
}

/// Implements the default parsing and merging for types declared with [`fields`].
macro_rules! plain_fields {
    ($($type:ident),* $(,)?) => {
        $(impl $crate::reader::Read for $type {
            fn read(
                node: &smr_model::tree::Node,
                reader: &mut $crate::reader::Reader<'_>,
            ) -> Option<Self> {
                Self::read_fields(node, reader, &[])
            }

            fn merge(self, over: Self) -> Self {
                self.merge_fields(over)
            }

            fn weight(&self) -> usize {
                self.weight_of_fields()
            }
        })*
    };
}

pub(crate) use {fields, plain_fields};
