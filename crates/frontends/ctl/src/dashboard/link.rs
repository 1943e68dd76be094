//! Opening the dashboard link in a local browser, or through an SSH tunnel.

use std::{
    fs,
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::PathBuf,
    process::{Command, Stdio},
};

use smr_cli_runtime::settings::Settings;

/// Opens a link in the user's browser if a display is available. Command lines are visible to all
/// local users, so the browser is given a private redirect file instead of the link.
pub(super) fn open(url: &str) -> bool {
    let opener = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let has_screen = cfg!(target_os = "macos")
        || ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|it| std::env::var_os(it).is_some());
    if !has_screen {
        return false;
    }
    let Ok(page) = write_redirect_page(url) else { return false };
    let quiet = || Stdio::null();
    let started =
        Command::new(opener).arg(page).stdin(quiet()).stdout(quiet()).stderr(quiet()).spawn();
    started.is_ok()
}

/// Removes the redirect file.
pub(super) fn clean_up() {
    let _ = fs::remove_file(redirect_path());
}

fn redirect_path() -> PathBuf {
    let runtime_dir = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let dir = runtime_dir.filter(|dir| dir.is_dir()).unwrap_or_else(std::env::temp_dir);
    dir.join(format!("smr-dashboard-{}.html", std::process::id()))
}

fn write_redirect_page(url: &str) -> std::io::Result<PathBuf> {
    let path = redirect_path();
    let _ = fs::remove_file(&path);
    // Create a new file, so that no other process already has it open.
    let mut file = fs::File::options().write(true).create_new(true).mode(0o600).open(&path)?;
    writeln!(file, "<!doctype html><meta http-equiv=\"refresh\" content=\"0; url={url}\">")?;
    Ok(path)
}

/// Returns the `ssh` command that forwards the port to the browser's machine. `connection` is the
/// value of `SSH_CONNECTION`.
pub(super) fn tunnel_command(port: u16, connection: Option<&str>, settings: &Settings) -> String {
    let server_ip = connection.and_then(|value| value.split(' ').nth(2)).map(str::to_owned);
    let host = server_ip.unwrap_or_else(|| settings.host().hostname);
    let user = std::env::var("USER").map(|user| format!("{user}@")).unwrap_or_default();
    command(port, &user, &host)
}

fn command(port: u16, user: &str, host: &str) -> String {
    format!("ssh -L {port}:127.0.0.1:{port} {user}{host}")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn the_tunnel_keeps_the_port_of_the_link() {
        assert_eq!(
            command(1444, "alice@", "10.0.0.5"),
            "ssh -L 1444:127.0.0.1:1444 alice@10.0.0.5"
        );
    }

    #[test]
    fn the_redirect_page_is_readable_by_the_user_only() {
        let page = write_redirect_page("http://127.0.0.1:1/x#in=1").unwrap();
        assert!(fs::read_to_string(&page).unwrap().contains("url=http://127.0.0.1:1/x#in=1"));
        assert_eq!(fs::metadata(&page).unwrap().permissions().mode() & 0o777, 0o600);
        fs::remove_file(page).unwrap();
    }
}
