//! `port-forward`: forwards local TCP ports to a replica's container.

use std::{error::Error as _, net::SocketAddr};

use bytes::Bytes;
use futures_util::{StreamExt as _, future::pending, stream::FuturesUnordered};
use smr_cli_runtime::{args::PortForwardArgs, error::Error, settings::Settings};
use smr_client::{Client, ExecOutput};
use smr_model::ReplicaKey;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

use super::{DONE, Outcome, replica::resolve_replica};

/// The maximum number of connections per port; further ones wait.
const MAX_CONNECTIONS: usize = 256;

/// Forwards connections until the process is interrupted.
pub(crate) async fn run(settings: &Settings, args: PortForwardArgs) -> Outcome {
    let replica = resolve_replica(settings, &args.replica.replica).await?;
    let client = settings.client()?;
    let mut listeners = Vec::new();
    for (local, port) in args.ports {
        let address = SocketAddr::new(args.address, local);
        let listener = TcpListener::bind(address).await.map_err(|error| {
            let hint = format!("choose another local port; `0:{port}` picks a free one");
            Error::usage(format!("cannot listen on `{address}`: {error}"), hint)
        })?;
        let address = listener.local_addr().unwrap_or(address);
        settings.printer.line(format_args!("{address} -> {}:{port}", replica.generated_name()))?;
        listeners.push(accept(settings, &client, &replica, listener, port));
    }
    futures_util::future::try_join_all(listeners).await?;
    Ok(DONE)
}

async fn accept(
    settings: &Settings,
    client: &Client,
    replica: &ReplicaKey,
    listener: TcpListener,
    port: u16,
) -> Result<(), Error> {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => {
                let (stream, _) = accepted.map_err(|source| Error::Terminal { what: "the local port", source })?;
                connections.push(forward(client, replica, port, stream));
            }
            // The replica may be restarting, so later connections can still succeed.
            Some(result) = connections.next() => if let Err(error) = result {
                let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
                settings.printer.note(format_args!("connection to port {port} failed: {error}{cause}"));
            },
        }
    }
}

/// Copies bytes in both directions until the container or the local client closes the connection.
async fn forward(
    client: &Client,
    replica: &ReplicaKey,
    port: u16,
    mut stream: TcpStream,
) -> Result<(), smr_client::Error> {
    let _ = stream.set_nodelay(true);
    let (mut input, mut output) =
        client.connect_port(&replica.group, &replica.generated_name(), port).await?.split();
    let (mut reader, mut writer) = stream.split();
    let sending = async {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let sent = match reader.read(&mut buffer).await {
                Ok(0) => break,
                Ok(length) => input.write(Bytes::copy_from_slice(&buffer[..length])).await,
                Err(_) => return,
            };
            // Keep reading the output, which may still have data and reports why the session ended.
            if sent.is_err() {
                break;
            }
        }
        let _ = input.end().await;
        pending().await
    };
    let receiving = async {
        while let Some(ExecOutput::Bytes(_, bytes)) = output.next().await.transpose()? {
            if writer.write_all(&bytes).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    tokio::select! {
        result = receiving => result,
        () = sending => Ok(()),
    }
}
