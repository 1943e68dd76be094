//! Commands that stay connected say so when something did not arrive.

use std::{
    io::{BufRead as _, BufReader, Read as _},
    process::Stdio,
};

use anyhow::Result;
use smr_integration::{Lab, Node};

use crate::moving_in::Shell;

const SHOP: &str = "services: {web: {image: 'busybox:latest', init: true, command: sh -c 'echo started; exec sleep 3600'}}";

#[test]
fn piped_input_arrives_and_a_log_that_its_node_ends_is_an_error() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let mut node = Node::start(&lab, "")?;
    let shell = Shell::new(&lab, &node)?;
    shell.write("shop", SHOP)?;
    shell.run("shop", "smrctl apply . --wait; echo hi >input")?;

    assert_eq!(shell.run("shop", "smrctl exec shop/web -- wc -c <input")?, "3");
    assert_eq!(
        shell.run("shop", "yes 2>/dev/null | smrctl exec shop/web -- echo unread")?,
        "unread"
    );
    assert_eq!(shell.run("shop", "smrctl exec shop/web -- wc -c </dev/null")?, "0");
    assert_eq!(shell.run("shop", "cat input | smrctl exec -T shop/web -- wc -c")?, "3");

    let mut command = node.program("smrctl");
    let mut logs = command
        .args(["logs", "-f", "shop/web"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(logs.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap()?, "started");

    node.stop()?;
    let mut error = String::new();
    logs.stderr.take().unwrap().read_to_string(&mut error)?;
    assert!(!logs.wait()?.success() && error.contains("the node is stopping"), "{error}");
    Ok(())
}
