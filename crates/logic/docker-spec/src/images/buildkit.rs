//! Detects the tags that a BuildKit client builds by observing its connection to the engine.
//!
//! `docker buildx` exits as soon as the engine responds to its `Solve` call, and the user's next
//! command may use the new tags. They must therefore be recorded before the response is forwarded.
//!
//! The connection is gRPC over HTTP/2. Only frame headers and the first message of each call are
//! read, so no header decompression is needed: a `Solve` request is recognized by its image
//! exporter, and only the response to a successful call has a DATA frame.

use std::collections::HashMap;

use super::progress::MAX_TAGS;

/// The length of the HTTP/2 connection preface, which a client sends before its first frame.
const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
/// The length of a gRPC message's prefix: the compression flag and the message size.
const MESSAGE_HEADER_BYTES: usize = 5;
/// The maximum total size of the incomplete requests that are buffered for one connection. It
/// equals BuildKit's size limit for a single gRPC message.
const MAX_BUFFERED_BYTES: usize = 16 << 20;
/// The maximum number of open calls that are tracked.
const MAX_CALLS: usize = 1024;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const END_STREAM: u8 = 1;

#[derive(Debug, Clone, Copy, Default)]
struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
}

/// Splits one direction of a connection into frames.
#[derive(Debug, Default)]
struct Frames {
    header: Vec<u8>,
    current: Option<Frame>,
    /// The number of unread bytes in the current frame or in the connection preface.
    remaining: usize,
}

impl Frames {
    /// Calls `visit` with an empty slice at the start of each frame, then with each chunk of the
    /// frame's payload.
    fn read(&mut self, mut bytes: &[u8], visit: &mut dyn FnMut(Frame, &[u8])) {
        while !bytes.is_empty() {
            let wanted = if self.remaining > 0 {
                self.remaining
            } else {
                FRAME_HEADER_BYTES - self.header.len()
            };
            let part;
            (part, bytes) = bytes.split_at(wanted.min(bytes.len()));
            if self.remaining > 0 {
                self.remaining -= part.len();
                self.current.inspect(|frame| visit(*frame, part));
                continue;
            }
            self.header.extend_from_slice(part);
            if let Some(header) = self.header.first_chunk::<FRAME_HEADER_BYTES>() {
                self.remaining = big_endian(&header[..3]) as usize;
                let frame =
                    Frame { kind: header[3], flags: header[4], stream: big_endian(&header[5..]) };
                self.current = Some(frame);
                self.header.clear();
                visit(frame, &[]);
            }
        }
    }
}

fn big_endian(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |number, byte| number << 8 | u32::from(*byte))
}

/// The builds on one `/grpc` connection.
#[derive(Debug)]
pub struct BuildkitCalls {
    client: Frames,
    engine: Frames,
    /// The incomplete first message of each call, by stream id.
    requests: HashMap<u32, Vec<u8>>,
    /// The tags of pending `Solve` calls, by stream id.
    builds: HashMap<u32, Vec<String>>,
}

impl Default for BuildkitCalls {
    fn default() -> Self {
        let client = Frames { remaining: PREFACE_BYTES, ..Frames::default() };
        Self { client, engine: Frames::default(), requests: HashMap::new(), builds: HashMap::new() }
    }
}

impl BuildkitCalls {
    /// Reads bytes that the client sends.
    pub fn read_client(&mut self, bytes: &[u8]) {
        let Self { client, requests, builds, .. } = self;
        client.read(bytes, &mut |Frame { kind, stream, .. }, part| match kind {
            HEADERS if requests.len() + builds.len() < MAX_CALLS => {
                requests.entry(stream).or_default();
            }
            RST_STREAM => drop((requests.remove(&stream), builds.remove(&stream))),
            DATA => {
                let buffered: usize = requests.values().map(Vec::len).sum();
                let Some(mut request) = requests.remove(&stream) else { return };
                request.extend_from_slice(part);
                let message = request.split_at_checked(MESSAGE_HEADER_BYTES);
                match message
                    .and_then(|(header, rest)| rest.get(..big_endian(&header[1..]) as usize))
                {
                    Some(message) => {
                        builds.extend(exported_tags(message).map(|tags| (stream, tags)))
                    }
                    None if buffered < MAX_BUFFERED_BYTES => drop(requests.insert(stream, request)),
                    None => {}
                }
            }
            _ => {}
        });
    }

    /// Reads bytes that the engine sends. Returns the tags of the builds whose success these bytes
    /// report.
    pub fn read_engine(&mut self, bytes: &[u8]) -> Vec<String> {
        let Self { engine, requests, builds, .. } = self;
        let mut built = Vec::new();
        engine.read(bytes, &mut |Frame { kind, flags, stream }, _| {
            if kind == DATA {
                built.extend(builds.remove(&stream).unwrap_or_default());
            } else if kind == RST_STREAM || (kind == HEADERS && flags & END_STREAM != 0) {
                requests.remove(&stream);
                builds.remove(&stream);
            }
        });
        built
    }
}

/// Returns the image names in a `SolveRequest`. Older clients send a single exporter in fields 3
/// and 4; newer clients also send a list of exporters in field 13.
fn exported_tags(request: &[u8]) -> Option<Vec<String>> {
    let listed = fields(request, 13).map(|exporter| (exporter, 1, 2));
    let mut tags = Vec::new();
    for (message, kind, attributes) in listed.chain([(request, 3, 4)]) {
        if !fields(message, kind).any(|kind| kind == b"moby" || kind == b"image") {
            continue;
        }
        let named =
            fields(message, attributes).filter(|entry| fields(entry, 1).any(|key| key == b"name"));
        let names =
            named.flat_map(|entry| fields(entry, 2)).filter_map(|it| str::from_utf8(it).ok());
        tags.extend(
            names
                .flat_map(|it| it.split(','))
                .filter(|it| !it.is_empty())
                .take(MAX_TAGS)
                .map(str::to_owned),
        );
    }
    tags.sort();
    tags.dedup();
    (!tags.is_empty()).then_some(tags)
}

/// Returns the values of a length-delimited field of a protobuf message, up to the first error.
fn fields(mut message: &[u8], number: usize) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        loop {
            let key = varint(&mut message)?;
            let length = match key & 7 {
                0 => varint(&mut message).map(|_| 0)?,
                1 => 8,
                2 => varint(&mut message)?,
                5 => 4,
                _ => return None,
            };
            let value = message.split_off(..length)?;
            if key == number << 3 | 2 {
                return Some(value);
            }
        }
    })
}

fn varint(bytes: &mut &[u8]) -> Option<usize> {
    let length = bytes.iter().take(10).position(|byte| byte & 0x80 == 0)? + 1;
    let digits = bytes.split_off(..length)?.iter().rev();
    Some(digits.fold(0, |number, byte| number << 7 | usize::from(byte & 0x7f)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn field(number: u8, value: &[u8]) -> Vec<u8> {
        [&[number << 3 | 2, u8::try_from(value.len()).unwrap()], value].concat()
    }

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, stream], payload]
            .concat()
    }

    /// Returns a call whose message is split over two frames.
    fn call(stream: u8, message: &[u8]) -> Vec<u8> {
        let data = [&[0, 0, 0, 0, u8::try_from(message.len()).unwrap()], message].concat();
        let (first, second) = data.split_at(8);
        [
            frame(HEADERS, 4, stream, b"hpack"),
            frame(DATA, 0, stream, first),
            frame(DATA, 1, stream, second),
        ]
        .concat()
    }

    proptest! {
        #[test]
        fn only_successful_image_builds_are_reported(size in 1..200_usize) {
            let name = |value: &[u8]| [field(1, b"name"), field(2, value)].concat();
            let old = |kind: &[u8], tags: &[u8]| [field(1, b"ref"), field(3, kind), field(4, &name(tags))].concat();
            let new = [vec![11 << 3, 1], field(13, &[field(1, b"moby"), field(2, &name(b"c"))].concat())].concat();
            let client = [
                vec![b'P'; PREFACE_BYTES],
                call(1, &old(b"moby", b"a:1,b")),
                call(3, &new),
                call(5, &old(b"moby", b"failed")),
                call(7, &old(b"oci", b"archive")),
            ];
            let mut calls = BuildkitCalls::default();
            client.concat().chunks(size).for_each(|chunk| calls.read_client(chunk));
            let answer = |stream| [frame(HEADERS, 4, stream, b"h"), frame(DATA, 0, stream, &[0; 5])].concat();
            let engine = [frame(HEADERS, 5, 5, b"h"), answer(7), answer(3), answer(1)].concat();
            let built: Vec<String> = engine.chunks(size).flat_map(|chunk| calls.read_engine(chunk)).collect();
            prop_assert_eq!(built, ["c", "a:1", "b"]);
            prop_assert!(calls.builds.is_empty() && calls.requests.is_empty());
        }

        #[test]
        fn any_message_is_read_without_a_panic(message: Vec<u8>) {
            exported_tags(&message);
            let mut calls = BuildkitCalls::default();
            calls.read_client(&message);
            calls.read_engine(&message);
        }
    }
}
