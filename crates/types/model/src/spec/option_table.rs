//! The columns of the table of container options, which is in `engine_options.rs`.

use serde_json::Value;

use super::engine_options::EngineOptions;
use crate::quantity::Bytes;

/// Declares `EngineOptions` and `CONTAINER_OPTIONS` from one row per option.
macro_rules! options {
    ($($(#[$doc:meta])* $field:ident: $kind:ident {
        docker: $docker:expr, compose: $compose:expr, swarm: $swarm:expr,
        change: $change:ident
    })*) => {
        /// Container options passed to the engine unchanged, shared by definitions and rendered specs.
        /// Unset options are not serialized, so containers created before an option existed keep their
        /// digests.
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        #[serde(rename_all = "camelCase", default)]
        pub struct EngineOptions {
            $($(#[$doc])* #[serde(skip_serializing_if = "types::is_unset")] pub $field: types::$kind,)*
        }

        /// A row for each field of [`EngineOptions`].
        pub static CONTAINER_OPTIONS: &[ContainerOption] = {
            use OptionName::{Absent, At, ByHand};
            &[$(ContainerOption {
                identifier: stringify!($field),
                field: OptionField::$kind(|it| &it.$field, |it| &mut it.$field),
                clear: |it| it.$field = Default::default(),
                docker: $docker,
                compose: $compose,
                swarm: $swarm,
                change: OptionChange::$change,
            }),*]
        };
    };
}
pub(super) use options;

/// The type of the field for each variant of [`OptionField`].
pub(super) mod types {
    pub(crate) type Text = String;
    pub(crate) type Integer = String;
    pub(crate) type List = Vec<String>;
    pub(crate) type Flag = bool;
    pub(crate) type Size = Option<super::Bytes>;
    pub(crate) type Count = Option<u32>;
    pub(crate) type Limit = Option<u32>;
    pub(crate) type Map = std::collections::BTreeMap<String, super::Value>;

    pub(crate) fn is_unset<T: Default + PartialEq>(value: &T) -> bool {
        *value == T::default()
    }
}

/// A row of the table. The converters loop over the rows, and copy what has a name in their format.
#[derive(Debug)]
pub struct ContainerOption {
    pub(super) identifier: &'static str,
    pub(super) clear: fn(&mut EngineOptions),
    /// Its type and its field.
    pub field: OptionField,
    /// Its path in the body of Docker's `POST /containers/create`.
    pub docker: OptionName,
    /// Its key in a Compose service.
    pub compose: OptionName,
    /// Its path in Swarm's `TaskSpec`. It is read by way of `docker`, which must be a path too.
    pub swarm: OptionName,
    /// What a change does to a kept container.
    pub change: OptionChange,
}

type Get<T> = fn(&EngineOptions) -> &T;
type GetMut<T> = fn(&mut EngineOptions) -> &mut T;

/// The type of an option, with the functions that return its field.
#[derive(Debug, Clone, Copy)]
pub enum OptionField {
    /// A string.
    Text(Get<String>, GetMut<String>),
    /// A signed integer, stored as text. In other formats, 0 means unset.
    Integer(Get<String>, GetMut<String>),
    /// A list of strings.
    List(Get<Vec<String>>, GetMut<Vec<String>>),
    /// A boolean.
    Flag(Get<bool>, GetMut<bool>),
    /// A number of bytes.
    Size(Get<Option<Bytes>>, GetMut<Option<Bytes>>),
    /// A positive number.
    Count(Get<Option<u32>>, GetMut<Option<u32>>),
    /// A positive number for which Docker also takes -1, meaning no limit.
    Limit(Get<Option<u32>>, GetMut<Option<u32>>),
    /// A map, which is always converted by hand.
    Map(Get<types::Map>, GetMut<types::Map>),
}

/// What an option is called in another format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OptionName {
    /// The value is copied unchanged to and from this path of keys, separated by dots.
    At(&'static str),
    /// The format's converter has code for it.
    ByHand,
    /// The format's converter does not set it.
    Absent,
}

/// What the change of an option does to a container that is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OptionChange {
    /// It is replaced.
    Recreate,
    /// It is updated. That takes code in `settings_digest` of `smr-reconcile`, `changed_limits` of
    /// `smr-engine` and `apply_update` of `smr-docker-spec`.
    InPlace,
}

impl ContainerOption {
    /// Returns its key in a definition.
    pub fn name(&self) -> String {
        let mut words = self.identifier.split('_');
        let first = words.next().unwrap_or_default().to_owned();
        words.fold(first, |name, word| name + &word[..1].to_ascii_uppercase() + &word[1..])
    }

    /// Returns its value as Docker and Swarm write it, or `None` if it is unset.
    pub fn value(&self, options: &EngineOptions) -> Option<Value> {
        use OptionField::{Count, Flag, Integer, Limit, List, Map, Size, Text};
        match self.field {
            Text(get, _) => (!get(options).is_empty()).then(|| get(options).clone().into()),
            Integer(get, _) => get(options).parse::<i64>().ok().map(Value::from),
            List(get, _) => (!get(options).is_empty()).then(|| get(options).clone().into()),
            Flag(get, _) => get(options).then_some(Value::Bool(true)),
            Size(get, _) => get(options).map(|bytes| bytes.0.into()),
            Count(get, _) | Limit(get, _) => get(options).map(Value::from),
            Map(get, _) => {
                (!get(options).is_empty()).then(|| get(options).clone().into_iter().collect())
            }
        }
    }

    /// Returns options in which only this one is set, for tests that cover every row.
    pub fn example(&self) -> EngineOptions {
        let mut options = EngineOptions::default();
        let it = &mut options;
        match self.field {
            OptionField::Text(_, field) | OptionField::Integer(_, field) => field(it).push('7'),
            OptionField::List(_, field) => field(it).push("KILL".to_owned()),
            OptionField::Flag(_, field) => *field(it) = true,
            OptionField::Size(_, field) => *field(it) = Some(Bytes(7 << 20)),
            OptionField::Count(_, field) | OptionField::Limit(_, field) => *field(it) = Some(7),
            OptionField::Map(_, field) => field(it).extend([("BlkioWeight".to_owned(), 70.into())]),
        }
        options
    }
}

impl OptionName {
    /// Returns the value at this path, if there is one.
    pub fn read(self, json: &Value) -> Option<&Value> {
        let Self::At(path) = self else { return None };
        path.split('.').try_fold(json, |parent, key| parent.get(key))
    }

    /// Stores the value at this path, if there are both, and creates the objects on the way.
    pub fn write(self, json: &mut Value, value: Option<Value>) {
        if let (Self::At(path), Some(value)) = (self, value) {
            *path.split('.').fold(json, |parent, key| &mut parent[key]) = value;
        }
    }
}
