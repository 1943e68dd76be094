//! The static files in `assets/`, embedded in the binary unmodified.

use std::{borrow::Cow, io::Write as _, sync::OnceLock};

use axum::{
    body::Body,
    response::{IntoResponse as _, Response},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use flate2::{Compression, write::GzEncoder};
use http::{HeaderMap, StatusCode, header};

macro_rules! embedded {
    ($($name:literal,)*) => {
        &[$(($name, include_bytes!(concat!("../assets/", $name)))),*]
    };
}

const FILES: &[(&str, &[u8])] = embedded![
    "actions.js",
    "address.js",
    "app.js",
    "charts.js",
    "code_editor.js",
    "curve.js",
    "dialog.js",
    "dom.js",
    "editor.js",
    "health.js",
    "icon.svg",
    "index.html",
    "keys.js",
    "log.js",
    "log_reader.js",
    "model.js",
    "navigation.js",
    "pages/alerts.js",
    "pages/events.js",
    "pages/gitops.js",
    "pages/image_checks.js",
    "pages/jobs.js",
    "pages/logs.js",
    "pages/network.js",
    "pages/nodes.js",
    "pages/object.js",
    "pages/objects.js",
    "pages/overview.js",
    "pages/project.js",
    "pages/project_data.js",
    "pages/project_history.js",
    "pages/projects.js",
    "pages/releases.js",
    "pages/routes.js",
    "pages/settings.js",
    "pages/volumes.js",
    "pages/workload.js",
    "pages/workloads.js",
    "parts.js",
    "past.js",
    "problems.js",
    "project_actions.js",
    "prose.js",
    "published.js",
    "reload.js",
    "session.js",
    "store.js",
    "style.css",
    "summary.js",
    "usage.js",
    "vendor/codemirror.js",
    "vendor/uPlot.js",
    "why.js",
];

/// Files that are inlined into the page: the tag to replace, the element name and the file.
const INLINED_FILES: [(&str, &str, &str); 2] = [
    ("<script src=\"/-/assets/reload.js\"></script>", "script", "reload.js"),
    ("<link rel=\"stylesheet\" href=\"/-/assets/style.css\">", "style", "style.css"),
];

/// Returns an embedded file as text.
fn text(name: &str) -> &'static str {
    let content = FILES.iter().find(|(known, _)| *known == name).map(|(_, content)| *content);
    str::from_utf8(content.unwrap_or_default()).unwrap_or_default()
}

/// A compressed file.
struct Compressed {
    gzip: Vec<u8>,
    /// The `ETag`, derived from the content.
    tag: String,
}

/// Serves a file by its path in `assets/`. Paths prefixed with the digest of all files are
/// immutable, so a browser fetches them only once. Digests of other versions are not found.
pub(crate) fn respond(path: &str, headers: &HeaderMap) -> Response {
    let below_digest = path.strip_prefix(digest()).and_then(|rest| rest.strip_prefix('/'));
    let name = below_digest.unwrap_or(path);
    let Some(plain) = read(name) else { return StatusCode::NOT_FOUND.into_response() };
    let cache_control = match below_digest {
        Some(_) => "max-age=31536000, immutable",
        None => "no-cache",
    };
    let kind = match name.rsplit_once('.').map(|(_, extension)| extension) {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        _ => "image/svg+xml",
    };
    let header_contains = |name, wanted: &str| {
        headers.get(name).and_then(|it| it.to_str().ok()).is_some_and(|it| it.contains(wanted))
    };
    let response = Response::builder()
        .header(header::CONTENT_TYPE, kind)
        .header(header::CACHE_CONTROL, cache_control)
        .header(header::VARY, "accept-encoding");
    let response =
        match compressed(name).filter(|_| header_contains(header::ACCEPT_ENCODING, "gzip")) {
            Some(packed) if header_contains(header::IF_NONE_MATCH, &packed.tag) => {
                response.status(StatusCode::NOT_MODIFIED).body(Body::empty())
            }
            Some(packed) => response
                .header(header::ETAG, format!("\"{}\"", packed.tag))
                .header(header::CONTENT_ENCODING, "gzip")
                .body(packed.gzip.as_slice().into()),
            None => response.body(Body::from(plain.into_owned())),
        };
    response.expect("all headers are ASCII")
}

fn read(name: &str) -> Option<Cow<'static, [u8]>> {
    let (_, embedded) = FILES.iter().find(|(known, _)| *known == name)?;
    // During development, read from disk so that a reload shows changes.
    if let Some(dir) = dev_assets_dir() {
        return std::fs::read(std::path::Path::new(&dir).join(name)).ok().map(Cow::Owned);
    }
    Some(served_content(name, embedded))
}

/// Returns a file as it is served. The page gets digest-prefixed asset URLs, an inlined script that
/// recovers from missing assets, and the inlined style so that it paints immediately.
fn served_content(name: &str, embedded: &'static [u8]) -> Cow<'static, [u8]> {
    if name != "index.html" {
        return Cow::Borrowed(embedded);
    }
    let page = String::from_utf8_lossy(embedded).into_owned();
    let page = INLINED_FILES.iter().fold(page, |page, (tag, element, file)| {
        page.replace(tag, &format!("<{element}>{}</{element}>", text(file)))
    });
    let page = page.replace("/-/assets/", &format!("/-/assets/{}/", digest()));
    Cow::Owned(page.into_bytes())
}

/// Returns the CSP hash sources of the inlined script and style.
pub(crate) fn inline_hashes() -> &'static [String; 2] {
    static SOURCES: OnceLock<[String; 2]> = OnceLock::new();
    SOURCES.get_or_init(|| {
        INLINED_FILES.map(|(_, _, file)| {
            let digest = ring::digest::digest(&ring::digest::SHA256, text(file).as_bytes());
            format!("'sha256-{}'", STANDARD.encode(digest))
        })
    })
}

/// Returns a digest of all files.
fn digest() -> &'static str {
    static DIGEST: OnceLock<String> = OnceLock::new();
    DIGEST.get_or_init(|| {
        let mut all = ring::digest::Context::new(&ring::digest::SHA256);
        for (name, content) in FILES {
            all.update(name.as_bytes());
            all.update(&content.len().to_be_bytes());
            all.update(content);
        }
        hex::encode(&all.finish().as_ref()[..12])
    })
}

fn dev_assets_dir() -> Option<std::ffi::OsString> {
    std::env::var_os("SMR_DASHBOARD_ASSETS").filter(|_| cfg!(debug_assertions))
}

fn compressed(name: &str) -> Option<&'static Compressed> {
    static PACKED: [OnceLock<Compressed>; FILES.len()] = [const { OnceLock::new() }; FILES.len()];
    if dev_assets_dir().is_some() {
        return None;
    }
    // Compress each file on first use, so that the page does not wait for the others.
    let at = FILES.iter().position(|(known, _)| *known == name)?;
    Some(PACKED[at].get_or_init(|| compress(&served_content(name, FILES[at].1))))
}

fn compress(plain: &[u8]) -> Compressed {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    let gzip = encoder.write_all(plain).and_then(|()| encoder.finish());
    let digest = ring::digest::digest(&ring::digest::SHA256, plain);
    Compressed {
        gzip: gzip.expect("compressing into memory cannot fail"),
        tag: hex::encode(&digest.as_ref()[..12]),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    fn below(folder: &Path, top: &Path, found: &mut Vec<String>) {
        for entry in fs::read_dir(folder).unwrap().flatten() {
            match entry.path() {
                path if path.is_dir() => below(&path, top, found),
                path => found.push(path.strip_prefix(top).unwrap().display().to_string()),
            }
        }
    }

    #[test]
    fn every_file_is_in_the_binary() {
        let top = Path::new("assets");
        let mut found = Vec::new();
        below(top, top, &mut found);
        found.sort();
        let embedded: Vec<&str> = FILES.iter().map(|(name, _)| *name).collect();
        assert_eq!(found, embedded);
    }

    #[test]
    fn the_page_inlines_script_and_style_and_references_stable_files() {
        let page =
            served_content("index.html", FILES.iter().find(|it| it.0 == "index.html").unwrap().1);
        let page = str::from_utf8(&page).unwrap();
        for (tag, name, file) in INLINED_FILES {
            let content = text(file);
            assert!(!content.is_empty(), "no {file}");
            // The content must be inlined unchanged, or it would not match the CSP hash.
            assert!(page.contains(&format!("<{name}>{content}</{name}>")), "no {name}");
            assert!(!page.contains(tag) && !content.contains("</"), "{name}");
        }
        assert_eq!(page.matches("/-/assets/").count(), page.matches(digest()).count());
        let kept = |path: &str| {
            let answer = respond(path, &HeaderMap::new());
            let keep = answer.headers().get(header::CACHE_CONTROL);
            (answer.status().as_u16(), keep.map(|it| it.to_str().unwrap().to_owned()))
        };
        let forever = Some("max-age=31536000, immutable".to_owned());
        assert_eq!(kept(&format!("{}/pages/nodes.js", digest())), (200, forever));
        assert_eq!(kept("pages/nodes.js"), (200, Some("no-cache".to_owned())));
        assert_eq!(kept(&format!("{}/pages/nodes.js", "0".repeat(24))), (404, None));
    }

    #[test]
    fn text_is_only_ever_set_as_text() {
        let banned = [
            "innerHTML",
            "outerHTML",
            "insertAdjacentHTML",
            "document.write",
            "eval(",
            "new Function",
            "setHTMLUnsafe",
            "srcdoc",
            "document.cookie",
        ];
        for (name, content) in FILES {
            let text = std::str::from_utf8(content).unwrap();
            for word in banned {
                assert!(!text.contains(word), "{name}: `{word}`");
            }
            // A library names its origin in a banner.
            let addresses = text.split("://").skip(1 + usize::from(text.starts_with("/*! ")));
            let foreign =
                addresses.filter(|it| !it.starts_with("www.w3.org/") && !it.starts_with("${"));
            let foreign: Vec<&str> = foreign.filter_map(|it| it.lines().next()).collect();
            assert!(foreign.is_empty(), "{name}: addresses of others: {foreign:?}");
            assert!(text.lines().count() <= 400, "{name} is too long");
        }
    }

    #[test]
    fn all_pages_together_are_small() {
        // Libraries are loaded on demand.
        let (plain, sent) = FILES.iter().filter(|(name, _)| !name.starts_with("vendor/")).fold(
            (0, 0),
            |(plain, sent), (_, content)| {
                (plain + content.len(), sent + compress(content).gzip.len())
            },
        );
        assert!(plain < 300_000, "{plain} bytes in the binary");
        assert!(sent < 120_000, "{sent} bytes on the line");
    }
}
