//! The formats of request and response bodies, as types for the columns of an
//! [`Endpoint`](crate::Endpoint). `()` is a request without a body.

use std::marker::PhantomData;

use schemars::{JsonSchema, Schema, SchemaGenerator};

/// Media type of newline-delimited JSON streams.
pub const NDJSON: &str = "application/x-ndjson";
/// Media type of log streams: frames of one byte stream id (1 stdout, 2 stderr), three zero
/// bytes, a four-byte big-endian length and the payload, as the Docker API has them.
pub const MULTIPLEXED: &str = "application/vnd.docker.multiplexed-stream";

/// The maximum size of a request body that contains neither definitions nor files.
pub const SMALL_BODY_BYTES: usize = 1 << 20;

/// A function that generates the schema of a type.
pub type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// The format of a body.
#[derive(Debug, Clone, Copy)]
pub struct Format {
    /// The media type.
    pub media: &'static str,
    /// The schema, if the body is typed JSON.
    pub schema: Option<SchemaOf>,
    /// Whether a request may be larger than [`SMALL_BODY_BYTES`].
    pub is_large: bool,
}

/// A type that stands for a format.
pub trait Content {
    /// The format.
    const FORMAT: Format;
}

/// A format, or `()` for no body.
pub trait OptionalContent {
    /// The format, if there is a body.
    const FORMAT: Option<Format>;
}

impl OptionalContent for () {
    const FORMAT: Option<Format> = None;
}

impl<C: Content> OptionalContent for C {
    const FORMAT: Option<Format> = Some(<C as Content>::FORMAT);
}

/// One JSON document of type `T`.
#[derive(Debug)]
pub struct Json<T>(PhantomData<T>);

impl<T: JsonSchema> Content for Json<T> {
    const FORMAT: Format = Format {
        media: "application/json",
        schema: Some(SchemaGenerator::subschema_for::<T>),
        is_large: false,
    };
}

/// One JSON document of type `T` that contains definitions.
#[derive(Debug)]
pub struct LargeJson<T>(PhantomData<T>);

impl<T: JsonSchema> Content for LargeJson<T> {
    const FORMAT: Format = Format { is_large: true, ..<Json<T> as Content>::FORMAT };
}

/// A stream of JSON documents of type `T`, one per line.
#[derive(Debug)]
pub struct Lines<T>(PhantomData<T>);

impl<T: JsonSchema> Content for Lines<T> {
    const FORMAT: Format =
        Format { media: NDJSON, schema: Some(SchemaGenerator::subschema_for::<T>), is_large: true };
}

macro_rules! untyped_formats {
    ($($(#[$doc:meta])+ $name:ident = $media:expr;)*) => {$(
        $(#[$doc])+
        #[derive(Debug)]
        pub struct $name;

        impl Content for $name {
            const FORMAT: Format = Format { media: $media, schema: None, is_large: true };
        }
    )*};
}

untyped_formats! {
    /// Definitions, as YAML or JSON documents.
    Yaml = "application/yaml";
    /// A JSON merge patch (RFC 7396).
    MergePatch = "application/merge-patch+json";
    /// A tar archive.
    Tar = "application/x-tar";
    /// A file, or the messages of a websocket.
    Binary = "application/octet-stream";
    /// The frames of a log.
    Frames = MULTIPLEXED;
    /// Plain text, which may be empty.
    Text = "text/plain";
}
