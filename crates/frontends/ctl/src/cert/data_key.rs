//! `cert rotate-data-key`: starts a rotation and waits for it.

use std::time::{Duration, Instant};

use smr_cli_runtime::{
    args::{Output, RotateDataKeyArgs},
    error::Error,
    settings::Settings,
};
use smr_wire::DataKeyState;

use crate::{DONE, Outcome, with_progress_note};

/// Poll interval for the progress, which cannot be watched.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn run(settings: &Settings, args: &RotateDataKeyArgs) -> Outcome {
    let (client, printer) = (settings.client()?, settings.printer);
    let mut info =
        with_progress_note(settings, "creating a new data key", client.rotate_data_key()).await?;
    let deadline = Instant::now() + args.timeout.0;
    while info.state != DataKeyState::Stable {
        if Instant::now() >= deadline {
            let (seconds, nodes) = (args.timeout.0.as_secs(), info.waits_for);
            return Err(Error::DataKeyTimeout { seconds, nodes });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        // This request fails during a leader election, but the rotation continues.
        info = client.data_key().await.unwrap_or(info);
    }
    match args.output.output {
        Output::Json => printer.json(&info)?,
        Output::Yaml => printer.yaml(&info)?,
        Output::Name => printer.line(&info.id)?,
        Output::Table | Output::Wide => {
            printer.line(format_args!("data key {} is in use", info.id))?
        }
    }
    printer.note("note: if you keep a copy of `pki/data.key` for backups, copy it again; the new one opens old backups too");
    Ok(DONE)
}
