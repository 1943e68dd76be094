//! A `smrctl dashboard` process and the link that it prints, and navigation between its pages.

use std::{
    io::{BufRead as _, BufReader},
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};

use crate::{Client, browser::Browser};

/// A running dashboard, killed on drop.
pub struct Dashboard {
    child: Child,
    link: String,
}

impl Dashboard {
    /// Runs `smrctl dashboard` with these arguments, and waits until it has printed its link.
    pub fn start(node: &Client, arguments: &[&str]) -> Result<Self> {
        let mut command = node.program("smrctl");
        command.args(["dashboard", "--no-browser"]).args(arguments);
        Self::run(&mut command)
    }

    /// Runs any command whose first output line is a dashboard link.
    pub fn run(command: &mut Command) -> Result<Self> {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let mut link = String::new();
        let output = child.stdout.take().context("no output")?;
        let mut dashboard = Self { child, link: String::new() };
        BufReader::new(output).read_line(&mut link)?;
        ensure!(link.starts_with("http://127.0.0.1:"), "no link, but `{link}`");
        link.trim().clone_into(&mut dashboard.link);
        Ok(dashboard)
    }

    /// Returns the single-use sign-in link.
    pub fn link(&self) -> &str {
        &self.link
    }

    /// Returns the PID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the listening port.
    pub fn port(&self) -> &str {
        self.link.split([':', '/']).nth(4).unwrap_or_default()
    }

    /// Returns the URL of a page, without the sign-in code.
    pub fn page(&self, path: &str) -> String {
        let parts: Vec<&str> = self.link.split(['/', '#']).collect();
        format!("{}/{}{path}", parts[..3].join("/"), parts[3])
    }
}

impl Drop for Dashboard {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Browser {
    /// Clicks the dashboard's link to a page, which is a tab or in the "More" menu.
    pub fn open_page(&self, title: &str) -> Result<()> {
        self.click(".places summary", "More")?;
        self.click(".places a", title)
    }
}
