//! A tool for manual testing: maintains an overlay's routes and firewall until standard input
//! closes, then removes them.
//!
//! `host DEVICE CIDR BRIDGE SUBNET`, for example `host smr0 10.10.0.0/16 br0 10.10.1.0/24`
#![expect(clippy::print_stdout, reason = "printing is its purpose")]

use std::{env, error::Error};

use ipnet::IpNet;
use smr_host_net::{Bridge, HostNet, HostPlan};
use tokio::{
    io::{AsyncReadExt, stdin},
    sync::watch,
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let words: Vec<String> = env::args().skip(1).collect();
    let [device, cidr, bridge, subnet] = words.as_slice() else {
        return Err("call it as `host DEVICE CIDR BRIDGE SUBNET`".into());
    };
    let (cidr, subnet): (IpNet, IpNet) = (cidr.parse()?, subnet.parse()?);
    let plan = HostPlan {
        device: device.clone(),
        addresses: vec![subnet.network().into()],
        mtu: 1420,
        routes: vec![cidr],
        cidrs: vec![cidr],
        bridges: vec![Bridge { name: bridge.clone(), subnets: vec![subnet], ..Bridge::default() }],
        device_only: true,
        ..HostPlan::default()
    };
    let host = HostNet::new("smr")?;
    let (sender, plans) = watch::channel(Some(plan));
    let wait = async {
        let _ = stdin().read_to_end(&mut Vec::new()).await;
        drop(sender);
    };
    let keep = host.maintain(plans, |outcome| match outcome {
        Ok(ensured) => {
            ensured.changes.iter().for_each(|change| println!("{change}"));
            ensured.warnings.iter().for_each(|warning| println!("warning: {warning}"));
        }
        Err(error) => println!("{error}: {:?}", error.source()),
    });
    let (kept, ()) = tokio::join!(keep, wait);
    kept?;
    Ok(host.remove().await?)
}
