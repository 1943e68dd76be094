//! Generated projects designed to be expensive or malformed. Loading must not panic or overflow the
//! stack, and allocations must stay proportional to the budget charged.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    path::{Path, PathBuf},
};

use smr_compose::{Budget, ConvertOptions, Entry, Files, MemoryFiles, Options, convert, load};

#[path = "support/generator.rs"]
mod generator;

thread_local! {
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
}

/// An allocator that counts bytes per thread, as a machine-independent measure of work.
struct Counting;

#[expect(
    unsafe_code,
    reason = "an allocator is unsafe by its nature; this one hands everything on"
)]
// SAFETY: all requests are forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let _ = ALLOCATED.try_with(|it| it.set(it.get() + layout.size()));
        // SAFETY: the caller upholds the contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static COUNTING: Counting = Counting;

/// File access confined to the project, as for an untrusted project.
struct Closed {
    files: MemoryFiles,
    /// Bytes that were read.
    read: Cell<usize>,
}

impl Files for Closed {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, String> {
        let bytes = self.files.read(path)?;
        self.read.set(self.read.get() + bytes.as_ref().map_or(0, Vec::len) + 100);
        Ok(bytes)
    }

    fn entry(&self, path: &Path) -> Entry {
        self.files.entry(path)
    }
}

#[test]
fn the_work_for_a_project_is_bounded() {
    let corpus = generator::corpus(Path::new("../../../integration/compose"));
    generator::each_seed(100, |seed| {
        let project = generator::project(seed, &corpus);
        let texts =
            project.into_iter().map(|(name, text)| (PathBuf::from(name), text.into_bytes()));
        let files = Closed { files: MemoryFiles(texts.collect()), read: Cell::new(0) };
        let budget = Budget { files: 200, text: 1 << 20, produced_bytes: 8 << 20 };
        let options = Options { directory_name: "shop".to_owned(), budget, ..Options::default() };
        ALLOCATED.set(0);
        let (project, mut report) = load(&["compose.yaml".into()], &options, &files);
        let definitions = if report.has_errors() {
            Vec::new()
        } else {
            convert(&project, ConvertOptions::default(), &files, &mut report)
        };
        let (allocated, made) = (ALLOCATED.get(), report.produced_bytes());
        let size: usize = definitions.iter().flat_map(|it| &it.lines).map(|it| it.text.len()).sum();
        assert!(made <= budget.produced_bytes);
        let counted = made + files.read.get() + (64 << 10);
        assert!(allocated < 40 * counted, "{allocated} bytes for {made} that were counted");
        assert!(size < 20 * counted, "{size} bytes of definitions for {made} that were counted");
    });
}
