//! Combines several texts into one request, so that they are applied atomically, and maps error
//! positions back to the original files.

use smr_model::{Kind, ObjectKey, SourceName};
use smr_pack::SourceText;
use smr_wire::{ApiError, Code, ErrorDetail, Warning};

/// The source name of a request that combines several texts.
const COMBINED_NAME: &str = "definitions";

/// A request body built from one or more texts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Body {
    /// The source name used in the cluster's messages.
    pub source: String,
    /// All documents.
    pub text: String,
    /// Whether any part was converted from a Compose file.
    pub is_project: bool,
    /// Set if the body is a whole Compose project: the omitted `containers` objects, whose profiles
    /// are inactive.
    pub project: Option<Vec<String>>,
    /// The position of each text. Empty if line numbers need no mapping.
    segments: Vec<Segment>,
}

/// The position of a text within a request.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Segment {
    /// The request line on which the text starts.
    line: u32,
    /// The length of the text in bytes.
    size: usize,
    /// The source map of the text, without the text itself.
    piece: SourceText,
}

impl Body {
    /// Joins texts in order.
    pub(crate) fn new(mut pieces: Vec<SourceText>) -> Self {
        let is_as_written =
            |piece: &SourceText| (1..).zip(&piece.lines).all(|(line, from)| line == *from);
        // Only pieces converted from a Compose file have a column map.
        let is_project = pieces.iter().any(|piece| !piece.columns.is_empty());
        if pieces.len() == 1 && !is_project && is_as_written(&pieces[0]) {
            let piece = pieces.remove(0);
            let (source, text) = (piece.file, piece.text);
            return Self { source, text, is_project, project: None, segments: Vec::new() };
        }
        let source = COMBINED_NAME.to_owned();
        let (text, starts) = (String::new(), Vec::new());
        let mut body = Self { source, text, is_project, project: None, segments: starts };
        let mut line = 1;
        for piece in pieces {
            if !body.text.is_empty() {
                body.text.push_str("---\n");
                line += 1;
            }
            body.text.push_str(&piece.text);
            if !piece.text.ends_with('\n') {
                body.text.push('\n');
            }
            let text = piece.text;
            let piece = SourceText { text: String::new(), ..piece };
            body.segments.push(Segment { line, size: text.len(), piece });
            line += text.lines().count() as u32;
        }
        for mount in body.segments.iter().flat_map(|it| &it.piece.directories) {
            body.text.push_str(&mount.to_comment());
        }
        for used in body.segments.iter().flat_map(|it| &it.piece.variables) {
            body.text.push_str(&used.to_comment());
        }
        for origin in body.segments.iter().flat_map(|it| &it.piece.origin) {
            body.text.push_str(&origin.to_comment());
        }
        body
    }

    /// Returns the `containers` objects converted from Compose files, as comma-separated
    /// `GROUP/NAME`.
    pub(crate) fn compose_services(&self) -> String {
        let lines: Vec<&str> = self.text.lines().collect();
        let converted = self.segments.iter().filter(|start| !start.piece.columns.is_empty());
        let documents = converted.flat_map(|start| {
            let own = lines.iter().skip(start.line as usize - 1).take(start.piece.lines.len());
            let text = own.copied().collect::<Vec<_>>().join("\n");
            smr_model::parse(&text, &SourceName::new(COMBINED_NAME)).documents
        });
        let keys = documents.map(|it| it.definition.key()).filter(|it| it.kind == Kind::Containers);
        keys.map(|key| format!("{}/{}", key.group, key.name)).collect::<Vec<_>>().join(",")
    }

    /// Returns the names of the Compose projects, separated by commas.
    pub(crate) fn projects(&self) -> String {
        let mut names: Vec<&str> = self.segments.iter().map(|it| &*it.piece.project).collect();
        names.retain(|name| !name.is_empty());
        names.dedup();
        names.join(",")
    }

    /// Returns the builds of the Compose services.
    pub(crate) fn builds(&self) -> Vec<smr_pack::BuildPlan> {
        self.segments.iter().filter_map(|it| it.piece.build.as_deref().cloned()).collect()
    }

    /// Returns the images with the large files of the Compose projects.
    pub(crate) fn large_images(&self) -> Vec<smr_pack::LargeImage> {
        self.segments.iter().flat_map(|it| it.piece.large_images.clone()).collect()
    }

    /// Returns whether the body contains only comments and document separators.
    pub(crate) fn is_empty(&self) -> bool {
        self.text.lines().all(|line| {
            let line = line.trim();
            line.is_empty() || line.starts_with('#') || line == "---"
        })
    }

    /// Maps a position in the request to its original file, line and column.
    fn locate(&self, line: u32, column: u32) -> Option<(&str, u32, u32)> {
        let start = self.segments.iter().rev().find(|start| start.line <= line)?;
        let line = (line - start.line) as usize + 1;
        let (file, line, column) = start.piece.source_position(line, column as usize);
        let number = |it: usize| u32::try_from(it).unwrap_or(u32::MAX);
        Some((file, number(line), number(column)))
    }

    /// Returns the file name of the largest text.
    fn largest(&self) -> &str {
        let largest = self.segments.iter().max_by_key(|start| start.size);
        largest.map_or(&self.source, |start| &start.piece.file)
    }

    /// Maps the positions in an API error back to the original files.
    pub(crate) fn localize(&self, mut err: ApiError) -> ApiError {
        for detail in &mut err.details {
            self.add_position(detail);
            self.localize_detail(detail);
        }
        if let Some(message) = self.localize_text(&err.message) {
            err.message = message;
        }
        if err.code == Code::TooLarge {
            err.message = format!("cannot send `{}`: {}", self.largest(), err.message);
        }
        err
    }

    /// Gives a position to a refusal that comes from the cluster's state, which names only an object and a field.
    fn add_position(&self, detail: &mut ErrorDetail) {
        if detail.line > 0 || detail.path.is_empty() {
            return;
        }
        let documents = smr_model::parse(&self.text, &SourceName::new(COMBINED_NAME)).documents;
        let is_named = |key: ObjectKey| detail.message.starts_with(&format!("`{key}`: "));
        let Some(document) = documents.iter().find(|it| is_named(it.definition.key())) else {
            return;
        };

        let (line, column) = document.position(&detail.path);
        if let (Ok(line @ 1..), Ok(column)) = (line.try_into(), column.try_into()) {
            detail.file.clone_from(&self.source);
            (detail.line, detail.column) = (line, column);
        }
    }

    fn localize_detail(&self, detail: &mut ErrorDetail) {
        let is_ours = detail.line > 0 && detail.file == self.source;
        let position = self.locate(detail.line, detail.column).filter(|_| is_ours);
        if let Some((file, line, column)) = position {
            detail.file = file.to_owned();
            (detail.line, detail.column) = (line, column);
            detail.document = 0;
        }
    }

    /// Maps the position at the start of a warning back to the original file.
    pub(crate) fn localize_warning(&self, warning: &Warning) -> String {
        self.localize_text(&warning.message).unwrap_or_else(|| warning.message.clone())
    }

    /// Rewrites `definitions:21:13 (document 4): ...` as `web.yaml:5:13: ...`.
    fn localize_text(&self, text: &str) -> Option<String> {
        let rest = text.strip_prefix(COMBINED_NAME)?.strip_prefix(':')?;
        let (line, rest) = rest.split_once(':')?;
        let (column, message) = rest.split_once(": ")?;
        let column = column.split_once(" (document ").map_or(column, |(column, _)| column);
        let (file, line, column) = self.locate(line.parse().ok()?, column.parse().ok()?)?;
        Some(format!("{file}:{line}:{column}: {message}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_of_compose_files_are_told_apart_from_written_definitions() {
        let text = |text: &str| SourceText {
            file: "compose.yaml".to_owned(),
            text: text.to_owned(),
            ..SourceText::default()
        };
        let project = text("name: shop\nservices: {app: {image: a}, web: {image: b}}\n");
        let found = smr_pack::read_project_text(project, &[], &smr_pack::ComposeOptions::default());
        let written = text("kind: containers\nmeta: {group: shop, name: db}\nspec: {image: c}\n");
        let body = Body::new([vec![written], found.unwrap().sources].concat());
        assert_eq!(body.compose_services(), "shop/app,shop/web");
        assert_eq!(body.projects(), "shop");
        let origins = smr_model::ProjectOrigin::from_comments(&body.text);
        assert!(matches!(&origins[..], [it] if it.project == "shop" && !it.is_name_derived));
    }

    #[test]
    fn a_refusal_of_an_object_gets_the_position_of_its_field() {
        let text = "kind: volume\nmeta: {group: a, name: b}\nspec:\n  engineName: c\n";
        let body = Body::new(vec![SourceText::new("a.yaml".into(), text.into())]);
        let detail = ErrorDetail {
            path: "spec.engineName".into(),
            message: "`volume/a/b`: it is taken".into(),
            ..ErrorDetail::default()
        };

        let error = ApiError { details: vec![detail], ..ApiError::new(Code::Invalid, "refused") };
        let detail = body.localize(error).details.remove(0);
        assert_eq!((&*detail.file, detail.line), ("a.yaml", 4));
    }

    fn body() -> Body {
        let piece = |file: &str, text: &str| SourceText::new(file.into(), text.into());
        Body::new(vec![piece("a.yaml", "kind: a\nmeta: 1"), piece("b.yaml", "---\nkind: b\n")])
    }

    #[test]
    fn a_single_text_stays_as_it_is() {
        let body = Body::new(vec![SourceText::new("a.yaml".into(), "kind: a".into())]);
        assert_eq!((body.source.as_str(), body.text.as_str()), ("a.yaml", "kind: a"));
        let warning = Warning { message: "definitions:1:2: x".into() };
        assert_eq!(body.localize_warning(&warning), "definitions:1:2: x");
    }

    #[test]
    fn positions_map_back_to_the_source_text() {
        let body = body();
        assert_eq!(body.text, "kind: a\nmeta: 1\n---\n---\nkind: b\n");
        let detail = |line| ErrorDetail { line, file: "definitions".into(), ..Default::default() };
        let err = ApiError::new(Code::Invalid, "x").details(vec![detail(2), detail(5), detail(0)]);
        let places: Vec<_> =
            body.localize(err).details.into_iter().map(|d| (d.file, d.line)).collect();
        assert_eq!(
            places,
            [("a.yaml".into(), 2), ("b.yaml".into(), 2), ("definitions".to_owned(), 0)]
        );
        for place in ["definitions:5:1", "definitions:5:1 (document 3)"] {
            let warning = Warning { message: format!("{place}: meta.x: unknown") };
            assert_eq!(body.localize_warning(&warning), "b.yaml:2:1: meta.x: unknown");
            let err = body.localize(ApiError::new(Code::Invalid, warning.message.clone()));
            assert_eq!(err.message, "b.yaml:2:1: meta.x: unknown");
        }
    }

    #[test]
    fn positions_in_rendered_output_map_to_the_template() {
        let mut piece = SourceText::new("a.yaml".into(), "kind: a\nx: 1\nx: 2\n".into());
        piece.lines = vec![1, 3, 3];
        let body = Body::new(vec![piece]);
        let warning = Warning { message: "definitions:3:1: x: unknown".into() };
        assert_eq!(body.localize_warning(&warning), "a.yaml:3:1: x: unknown");
        let err = body.localize(ApiError::new(Code::TooLarge, "too large"));
        assert_eq!(err.message, "cannot send `a.yaml`: too large");
    }

    #[test]
    fn a_document_with_only_comments_is_empty() {
        let body = |text: &str| Body::new(vec![SourceText::new("a".into(), text.into())]);
        assert!(body("# x\n---\n\n").is_empty());
        assert!(!body("kind: x").is_empty());
        assert!(Body::new(Vec::new()).is_empty());
    }
}
