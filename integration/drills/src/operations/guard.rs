//! A project gets guards, and tries to lose them. It stays for the rest of the sequence, while the judge visits it as a stranger.

use anyhow::Result;

use super::{Action, Impact, Operation};
use crate::{
    drill::{Drill, Target},
    judge::{Rule, require},
    ways::WAIT,
};

pub(crate) const GUARD: Operation = Operation {
    name: "guard",
    action: Action::OnService { applies: |_, _| true, run },
    impact: Impact::None,
    may_overlap: false,
};

pub(crate) const GROUP: &str = "guarded";
const HOSTS: [&str; 2] = ["office.test", "staff.test"];

fn compose(version: u32, is_guarded: bool, last_command: &str) -> String {
    let guards = if is_guarded {
        [", allow: [127.0.0.1]", ", forwardAuth: {url: 'http://login.test/'}"]
    } else {
        [""; 2]
    };
    let [office, staff] =
        [0, 1].map(|it| format!("{{host: {}, tls: 'off'{}}}", HOSTS[it], guards[it]));
    format!(
        "services:
  login:
    image: busybox
    command: sh -c 'echo /:staff:s3cret >/etc/httpd.conf; touch /index.html; exec httpd -f'
    stop_signal: SIGKILL
    x-routes: [{{host: login.test, tls: 'off'}}]
  admin:
    image: busybox
    command: sh -c 'echo {version} >/index.html; {last_command}'
    stop_signal: SIGKILL
    deploy: {{replicas: 2}}
    x-routes: [{office}, {staff}]
"
    )
}

fn run(drill: &mut Drill, _: Target) -> Result<()> {
    let (operator, judge) = (drill.operator, drill.judge);
    let mut apply = |is_guarded, works| -> Result<()> {
        let text = compose(
            drill.new_version(),
            is_guarded,
            if works { "exec httpd -f" } else { "exit 1" },
        );
        operator.write("guarded/compose.yaml", &text)?;
        let output = operator.run(&format!("smrctl apply {GROUP} {WAIT}"))?;
        Ok(require((output.code == 0) == works, Rule::ExitCode, || format!("{output:?}"))?)
    };
    if !judge.knowledge().protected.contains(HOSTS[0]) {
        apply(false, true)?;
    }
    apply(true, true)?;
    judge.knowledge().protected.extend(HOSTS.map(str::to_owned));
    let rollback = format!("smrctl rollback {GROUP}/admin {WAIT}");
    operator.must(&rollback)?;
    apply(false, false)?;
    operator.must(&rollback)?;
    for host in HOSTS {
        let page = operator.rig[operator.entry()].curl(&[
            "-fu",
            "staff:s3cret",
            "-H",
            &format!("Host: {host}"),
            "http://127.0.0.1/",
        ]);
        require(page.is_ok(), Rule::WrongRoute, || format!("{host}: {page:?}"))?;
    }
    Ok(())
}
