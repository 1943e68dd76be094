//! Checks that the NixOS module's options match the keys of `smr.toml`. `SMR_REGENERATE=1`
//! regenerates them.

use std::path::Path;

#[test]
fn the_options_of_the_nixos_module_are_up_to_date() {
    let path = Path::new("../../../nix/options.json");
    let options = format!("{:#}\n", smr_config::nixos_options());
    if std::env::var_os("SMR_REGENERATE").is_some() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, &options).unwrap();
    }
    let committed = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        committed == options,
        "nix/options.json is stale; run SMR_REGENERATE=1 cargo test -p smr-config nixos"
    );
}
