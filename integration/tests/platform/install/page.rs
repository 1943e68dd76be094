//! The commands of `docs/install.md` and `docs/reference/installation.md`.

const PAGE: &str = concat!(
    include_str!("../../../../docs/install.md"),
    include_str!("../../../../docs/reference/installation.md")
);

/// Returns the titles of the sections that have commands.
pub(crate) fn sections() -> Vec<&'static str> {
    let sections = PAGE.split("\n## ").skip(1).filter(|section| section.contains("```sh"));
    sections.filter_map(|section| section.lines().next()).collect()
}

/// Returns the command blocks of a section.
fn blocks(title: &str) -> Vec<&'static str> {
    let start = format!("{title}\n");
    let section = PAGE.split("\n## ").find(|section| section.starts_with(&start));
    let section = section.unwrap_or_else(|| panic!("no section `{title}`"));
    let blocks = section.split("```sh\n").skip(1);
    blocks.map(|block| block.split("```").next().unwrap_or_default()).collect()
}

/// Returns the commands of a section as one script.
pub(crate) fn commands(title: &str) -> String {
    blocks(title).concat()
}

/// Splits a section into its setup commands and the cleanup block that starts with `removal`.
pub(crate) fn with_removal(title: &str, removal: &str) -> (String, String) {
    let (removing, making): (Vec<_>, Vec<_>) =
        blocks(title).into_iter().partition(|block| block.starts_with(removal));
    assert_eq!(removing.len(), 1, "`{removal}` in `{title}`");
    (making.concat(), removing.concat())
}
