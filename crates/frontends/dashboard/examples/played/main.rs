//! The dashboard of a simulated cluster, for developing and measuring the pages.
//!
//! `cargo run -p smr-dashboard --example played -- [NODES] [REPLICAS] [CHANGES PER SECOND]` prints
//! a link, and another for each line on standard input. With
//! `SMR_DASHBOARD_ASSETS=crates/frontends/dashboard/assets`, a reload shows edited pages.
#![allow(clippy::print_stdout, reason = "it is a program")]

mod cluster;

use std::{error::Error, time::Duration};

use smr_dashboard::{Dashboard, Options};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    net::TcpListener,
};

use crate::cluster::Played;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let numbers: Vec<u32> = std::env::args().skip(1).filter_map(|it| it.parse().ok()).collect();
    let number = |at: usize, default| numbers.get(at).copied().unwrap_or(default);
    let cluster = Played::new(number(0, 3), number(1, 24));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let dashboard = Dashboard::new(cluster.clone(), Options::default());
    dashboard.expect_page("played");
    println!("{}", dashboard.link(address, "played"));
    let links = {
        let dashboard = dashboard.clone();
        async move {
            let mut lines = BufReader::new(tokio::io::stdin()).lines();
            while let Ok(Some(_)) = lines.next_line().await {
                println!("{}", dashboard.link(address, "played"));
            }
        }
    };
    tokio::spawn(links);
    let rate = number(2, 0);
    if rate > 0 {
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate);
        tokio::spawn(async move {
            for change in 0..usize::MAX {
                ticks.tick().await;
                cluster.change(change);
            }
        });
    }
    dashboard.serve(listener).await?;
    Ok(())
}
