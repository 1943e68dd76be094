//! Reads the project of a directory for a command that may not end up using it.

use std::path::Path;

use smr_cli_runtime::error::Error;
use smr_pack::ComposeOptions;

use super::{Body, ReadOptions, origin};

/// Returns the project as an apply would send it, and the warnings that an apply would print.
pub(crate) async fn read_quietly(
    directory: &Path,
    options: &ReadOptions,
) -> Result<(Body, Vec<String>), Error> {
    let no_decrypt = |piece| Ok(piece);
    let read = |compose: &ComposeOptions| {
        smr_pack::read_encrypted_dir(directory, &options.set, options.now, compose, &no_decrypt)
    };
    let mut loaded = options.load(&options.compose, read).await?;

    for source in loaded.sources.iter_mut().flat_map(|piece| &mut piece.origin) {
        source.place = origin::place(&directory.to_string_lossy());
    }
    let mut body = Body::new(loaded.sources);
    body.project = Some(loaded.inactive);

    let warnings = loaded.warnings.into_iter().enumerate();
    let warnings = warnings.filter(|(index, _)| !loaded.harmless.contains_key(index));
    Ok((body, warnings.map(|(_, warning)| warning).collect()))
}
