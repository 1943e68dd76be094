//! Finds the binary for each architecture among files, release archives and release directories.

use std::{
    fs::{self, File},
    io::{self, BufRead as _, BufReader, Read},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use flate2::bufread::GzDecoder;
use ring::digest::{SHA256, digest};
use smr_cli_runtime::error::Error;
use smr_client::MAX_PROGRAM_BYTES;

/// An `smr` binary.
#[derive(Clone)]
pub struct Program {
    /// The file it was read from: the binary itself or a release archive.
    pub source: PathBuf,
    /// Its architecture, as returned by [`elf_machine`].
    pub machine: &'static str,
    /// Its contents.
    pub bytes: Bytes,
    /// SHA-256 of the contents, 64 hexadecimal digits.
    pub sha256: String,
}

impl std::fmt::Debug for Program {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "`{}` ({})", self.source.display(), self.machine)
    }
}

/// Returns the architecture of a 64-bit ELF file from its first 20 bytes, using the names of
/// `uname -m` and `ProgramInfo::machine`. Returns `None` for any other file or architecture.
pub fn elf_machine(head: &[u8]) -> Option<&'static str> {
    // The magic number, 64 bits, little-endian.
    if !head.starts_with(b"\x7fELF\x02\x01") {
        return None;
    }
    match head.get(18..20)? {
        [62, 0] => Some("x86_64"),
        [183, 0] => Some("aarch64"),
        [243, 0] => Some("riscv64"),
        _ => None,
    }
}

/// Reads the binaries in `paths`, at most one per architecture.
///
/// Each path is a binary, a release archive (`smr-VERSION-linux-ARCH.tar.gz`) or a directory. A
/// directory is searched for binaries and archives named `smr` or `smr-*`, and for unpacked
/// archives (`smr-*/smr`). Two different binaries for one architecture are an error.
pub fn find_programs(paths: &[PathBuf]) -> Result<Vec<Program>, Error> {
    let mut programs = Vec::new();
    for path in paths {
        let is_directory = path.is_dir();
        let files = if is_directory { release_files(path)? } else { vec![path.clone()] };
        let mut has_program = false;
        for file in files {
            if let Some(program) = read(&file)? {
                has_program = true;
                add(&mut programs, program)?;
            }
        }
        if !has_program {
            return Err(not_a_program(
                path,
                match is_directory {
                    true => "the directory contains no `smr` binary or release archive",
                    false => "not a Linux binary or a release archive",
                },
            ));
        }
    }
    Ok(programs)
}

fn add(programs: &mut Vec<Program>, new: Program) -> Result<(), Error> {
    match programs.iter().find(|it| it.machine == new.machine) {
        None => programs.push(new),
        Some(old) if old.sha256 == new.sha256 => {}
        Some(old) => {
            let (first, second) = (old.source.display(), new.source.display());
            return Err(Error::usage(
                format!("`{first}` and `{second}` are different binaries for {}", new.machine),
                "specify one file per architecture",
            ));
        }
    }
    Ok(())
}

fn not_a_program(path: &Path, why: &str) -> Error {
    Error::NotAProgram { path: path.into(), why: why.to_owned() }
}

/// Lists the files of a directory that may be, or contain, a binary.
fn release_files(directory: &Path) -> Result<Vec<PathBuf>, Error> {
    let failed = |source| Error::Read { path: directory.into(), source };
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name();
        if name == "smr" || name.as_encoded_bytes().starts_with(b"smr-") {
            let path = entry.path();
            let file = if path.is_dir() { path.join("smr") } else { path };
            files.extend(file.is_file().then_some(file));
        }
    }
    files.sort();
    Ok(files)
}

/// Reads a binary or a release archive. Returns `None` for any other file.
fn read(path: &Path) -> Result<Option<Program>, Error> {
    let contents = contents(path).map_err(|source| Error::Read { path: path.into(), source })?;
    contents.map(|bytes| program(path, bytes)).transpose()
}

/// Reads a release archive that was downloaded from `source`.
pub(super) fn from_archive(source: &Path, archive: &[u8]) -> Result<Program, Error> {
    let found = unpack(&mut GzDecoder::new(archive).take(2 * MAX_PROGRAM_BYTES as u64));
    let found = found.map_err(|error| Error::Read { path: source.into(), source: error })?;
    program(source, found.ok_or_else(|| not_a_program(source, "not a release archive"))?)
}

fn program(path: &Path, bytes: Vec<u8>) -> Result<Program, Error> {
    if bytes.len() > MAX_PROGRAM_BYTES {
        return Err(not_a_program(path, &format!("larger than {} MiB", MAX_PROGRAM_BYTES >> 20)));
    }
    let machine =
        elf_machine(&bytes).ok_or_else(|| not_a_program(path, "unsupported architecture"))?;
    let sha256 = hex::encode(digest(&SHA256, &bytes));
    Ok(Program { source: path.into(), machine, bytes: bytes.into(), sha256 })
}

fn contents(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let mut file = BufReader::new(File::open(path)?);
    match file.fill_buf()? {
        [0x7f, b'E', b'L', b'F', ..] => read_limited(&mut file).map(Some),
        [0x1f, 0x8b, ..] => unpack(&mut GzDecoder::new(file).take(2 * MAX_PROGRAM_BYTES as u64)),
        _ => Ok(None),
    }
}

/// Returns the file `DIRECTORY/smr` of a tar archive.
fn unpack(reader: &mut dyn Read) -> io::Result<Option<Vec<u8>>> {
    let mut archive = tar::Archive::new(reader);
    let mut found = None;
    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = entry.path_bytes();
        if entry.header().entry_type().is_file()
            && name.split(|it| *it == b'/').skip(1).eq([b"smr"])
        {
            found = Some(read_limited(&mut entry)?);
            break;
        }
    }
    // Read to the end, so that gzip's trailing checksum detects corruption.
    io::copy(archive.into_inner(), &mut io::sink())?;
    Ok(found)
}

/// Reads up to one byte more than the size limit, so that the caller can detect an oversized file.
fn read_limited(reader: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(MAX_PROGRAM_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use flate2::{Compression, write::GzEncoder};

    use super::*;

    fn elf(machine: u8, body: &str) -> Vec<u8> {
        [b"\x7fELF\x02\x01".as_slice(), &[0; 12], &[machine, 0], body.as_bytes()].concat()
    }

    fn archive(binary: &[u8]) -> Vec<u8> {
        let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::none()));
        for (name, data) in [("r/man/smr", b"text".as_slice()), ("r/smr", binary)] {
            let mut header = tar::Header::new_gnu();
            header.set_size(data.len() as u64);
            tar.append_data(&mut header, name, data).unwrap();
        }
        tar.into_inner().unwrap().finish().unwrap()
    }

    /// Writes the files to a temporary directory, then searches `paths` in it.
    fn find(files: &[(&str, Vec<u8>)], paths: &[&str]) -> Result<Vec<Program>, String> {
        let root = tempfile::tempdir().unwrap();
        for (name, contents) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, contents).unwrap();
        }
        let paths: Vec<_> = paths.iter().map(|it| root.path().join(it)).collect();
        find_programs(&paths).map_err(|err| err.to_string())
    }

    #[test]
    fn the_architecture_is_named_as_nodes_name_it() {
        let own = fs::read("/proc/self/exe").unwrap();
        assert_eq!(elf_machine(&own), Some(std::env::consts::ARCH));
        assert_eq!(elf_machine(&elf(183, "")), Some("aarch64"));
        assert_eq!(elf_machine(&elf(40, "")), None);
        assert_eq!(elf_machine(&elf(62, "")[..19]), None);
        let mut x32 = elf(62, "");
        x32[4] = 1;
        assert_eq!(elf_machine(&x32), None);
    }

    #[test]
    fn a_release_directory_yields_one_binary_per_architecture() {
        let files = [
            ("d/smr-2-linux-amd64.tar.gz", archive(&elf(62, "new"))),
            ("d/smr-2-linux-amd64/smr", elf(62, "new")),
            ("d/smr-2-linux-amd64-image.tar", b"layers".to_vec()),
            ("d/smr-2-linux-arm64.tar.gz", archive(&elf(183, "new"))),
            ("d/smr.before", elf(62, "old")),
            ("d/other", elf(62, "other")),
        ];
        let found = find(&files, &["d"]).unwrap();
        let found: Vec<_> = found.iter().map(|it| (it.machine, it.bytes.to_vec())).collect();
        assert_eq!(found, [("x86_64", elf(62, "new")), ("aarch64", elf(183, "new"))]);
    }

    #[test]
    fn ambiguous_damaged_and_foreign_files_are_refused() {
        let mut damaged = archive(&elf(62, "body"));
        let at = damaged.windows(4).position(|it| it == b"body").unwrap();
        damaged[at] ^= 1;
        let files = [
            ("a", elf(62, "1")),
            ("b", elf(62, "2")),
            ("mips", elf(8, "")),
            ("damaged", damaged),
            ("d/smr-notes", b"text".to_vec()),
        ];
        for (paths, expected) in [
            (["a", "b"], "are different binaries for x86_64"),
            (["a", "mips"], "unsupported architecture"),
            (["a", "damaged"], "cannot read"),
            (["a", "missing"], "cannot read"),
            (["a", "d"], "contains no `smr` binary"),
            (["a", "d/smr-notes"], "not a Linux binary"),
        ] {
            let message = find(&files, &paths).unwrap_err();
            assert!(message.contains(expected), "{message}");
        }
    }
}
