//! Routes inside containers.
//!
//! When a container is on several networks, the engine gives the default route to one of them and
//! does not always allow choosing which. If that is not the overlay network, traffic for other
//! nodes is misrouted. Such a container gets an explicit route to all nodes, with its overlay
//! address as the source.

use std::{collections::BTreeSet, fs::File, future::ready, io, net::IpAddr, os::fd::AsFd as _};

use futures_util::{StreamExt as _, TryStreamExt as _};
use ipnet::IpNet;
use rtnetlink::{
    Handle, RouteMessageBuilder,
    packet_route::{AddressFamily, route::RouteProtocol},
    sys::{AsyncSocket as _, TokioSocket},
};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use thiserror::Error;

use crate::{ROUTE_PROTOCOL, dump, netlink::NETLINK_ROUTE, read_address};

/// A route to add inside a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerRoute {
    /// The PID of a process in the container.
    pub process: u32,
    /// The container's address on the network. If the process's network namespace lacks it, the PID
    /// belongs to another process and nothing is changed.
    pub address: IpAddr,
    /// The destination: the subnets of other nodes, or of all nodes.
    pub range: IpNet,
    /// The next hop: the host's address on the network.
    pub gateway: IpAddr,
}

/// An error adding a route inside a container.
#[derive(Debug, Error)]
pub enum ContainerRouteError {
    /// The network namespace of the process could not be entered.
    #[error(
        "cannot enter the network namespace of process `{process}`: smr needs the capability CAP_SYS_ADMIN and, in a \
         container, `--pid host`"
    )]
    Enter {
        /// The PID.
        process: u32,
        /// The OS error.
        source: io::Error,
    },
    /// The process is not in the expected network namespace: it has exited, or the PID belongs to
    /// another process.
    #[error(
        "process `{process}` does not have the address `{address}`: if smr runs in a container, it needs `--pid host`"
    )]
    WrongNamespace {
        /// The PID.
        process: u32,
        /// The expected address.
        address: IpAddr,
    },
    /// The kernel rejected a request.
    #[error("cannot {action}: the kernel rejected the request")]
    Rejected {
        /// The attempted operation.
        action: String,
        /// The OS error.
        source: io::Error,
    },
}

/// Adds or replaces routes inside containers. Returns one result per route, in order.
pub async fn ensure(routes: Vec<ContainerRoute>) -> Vec<Result<(), ContainerRouteError>> {
    let processes: Vec<u32> = routes.iter().map(|route| route.process).collect();
    let add_inside = |route: &ContainerRoute| {
        in_namespace(route.process, async |kernel| add(&kernel, route).await)
    };
    let outcomes = on_own_thread(move || routes.iter().map(add_inside).collect()).await;
    outcomes.unwrap_or_else(|kind| {
        let failed = |process| ContainerRouteError::Enter { process, source: kind.into() };
        processes.into_iter().map(|process| Err(failed(process))).collect()
    })
}

/// Removes every route that [`ensure`] has added to a container. `process` and `address` identify it,
/// as in a [`ContainerRoute`].
pub async fn remove_all(process: u32, address: IpAddr) -> Result<(), ContainerRouteError> {
    let remove = move || {
        in_namespace(process, async |kernel| {
            find_address(&kernel, process, address).await?;
            remove_own_routes(&kernel).await
        })
    };
    let outcome = on_own_thread(remove).await;
    outcome.map_err(|kind| ContainerRouteError::Enter { process, source: kind.into() })?
}

/// Runs `work` on a dedicated thread: one that has switched network namespaces cannot be reused.
async fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, io::ErrorKind> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("inside".to_owned());
    thread.spawn(move || drop(sender.send(work()))).map_err(|error| error.kind())?;
    receiver.await.map_err(|_| io::ErrorKind::Other)
}

/// Returns the addresses of this host, including loopback.
pub async fn own_addresses() -> Result<BTreeSet<IpAddr>, ContainerRouteError> {
    let found = with_netlink(async |kernel| addresses(&kernel).await).await?;
    Ok(found.into_iter().map(|(_, net)| net.addr()).collect())
}

/// Moves the calling thread into the network namespace of a process, and runs `work` there.
fn in_namespace(
    process: u32,
    work: impl AsyncFnOnce(Handle) -> Result<(), ContainerRouteError>,
) -> Result<(), ContainerRouteError> {
    let runtime = || -> io::Result<tokio::runtime::Runtime> {
        let network = File::open(format!("/proc/{process}/ns/net"))?;
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
        tokio::runtime::Builder::new_current_thread().enable_all().build()
    };
    let runtime = runtime().map_err(|source| ContainerRouteError::Enter { process, source })?;
    runtime.block_on(with_netlink(work))
}

/// Runs `work` with a netlink socket, which stays bound to the calling thread's current network
/// namespace.
async fn with_netlink<T>(
    work: impl AsyncFnOnce(Handle) -> Result<T, ContainerRouteError>,
) -> Result<T, ContainerRouteError> {
    let socket = TokioSocket::new(NETLINK_ROUTE).map_err(|source| {
        ContainerRouteError::Rejected { action: "open a netlink socket".to_owned(), source }
    })?;
    let (connection, handle, _) = rtnetlink::from_socket(socket);
    let connection = tokio::spawn(connection);
    let done = work(handle).await;
    connection.abort();
    done
}

/// Returns the index of the interface that has an address, and the address with its prefix.
async fn find_address(
    kernel: &Handle,
    process: u32,
    address: IpAddr,
) -> Result<(u32, IpNet), ContainerRouteError> {
    // Stream the list: a container can give itself any number of addresses.
    let found = dump::retry(|| {
        dump::readable(kernel.address().dump().execute()).try_fold(None, move |found, message| {
            let own = read_address(&message).filter(|net| net.addr() == address);
            ready(Ok(found.or(own.map(|net| (message.header.index, net)))))
        })
    });
    let found = found.await.map_err(|error| netlink_error("list addresses".to_owned(), error))?;
    found.ok_or(ContainerRouteError::WrongNamespace { process, address })
}

async fn remove_own_routes(kernel: &Handle) -> Result<(), ContainerRouteError> {
    /// A container can give itself any number of routes that look like ours.
    const MAX_ROUTES: usize = 4096;

    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let own = dump::collect(|| {
            let all = dump::readable(kernel.route().dump().match_family(family).execute());
            all.try_filter(|it| ready(it.header.protocol == RouteProtocol::from(ROUTE_PROTOCOL)))
                .take(MAX_ROUTES)
        });
        for route in own.await.map_err(|error| netlink_error("list routes".to_owned(), error))? {
            let removed = kernel.route().del(route).execute().await;
            removed.map_err(|error| netlink_error("remove a route".to_owned(), error))?;
        }
    }
    Ok(())
}

async fn add(kernel: &Handle, route: &ContainerRoute) -> Result<(), ContainerRouteError> {
    let ContainerRoute { process, address, range, gateway } = *route;
    let (link, own) = find_address(kernel, process, address).await?;
    // The whole range is on-link, so no route is needed.
    if own.trunc().contains(&range) {
        return Ok(());
    }
    // The builder does not check this. Only an IPv4 route may have a gateway of the other family.
    if address.is_ipv4() != range.addr().is_ipv4() || (address.is_ipv6() && gateway.is_ipv4()) {
        return Err(ContainerRouteError::Rejected {
            action: format!("create a route to `{range}` via `{gateway}`"),
            source: io::Error::other("the address families differ"),
        });
    }
    let message = RouteMessageBuilder::<IpAddr>::new_static()
        .destination_prefix(range.network(), range.prefix_len())
        .gateway(gateway)
        .pref_source(address)
        .output_interface(link)
        .protocol(RouteProtocol::from(ROUTE_PROTOCOL))
        .build();
    let added = kernel.route().replace(message).execute().await;
    added.map_err(|error| {
        netlink_error(format!("add route `{range}` for process `{process}`"), error)
    })
}

/// Returns all addresses with their interface indexes.
async fn addresses(kernel: &Handle) -> Result<Vec<(u32, IpNet)>, ContainerRouteError> {
    let found = dump::collect(|| kernel.address().dump().execute())
        .await
        .map_err(|error| netlink_error("list addresses".to_owned(), error))?;
    Ok(found
        .iter()
        .filter_map(|message| Some((message.header.index, read_address(message)?)))
        .collect())
}

fn netlink_error(action: String, error: rtnetlink::Error) -> ContainerRouteError {
    let source = match error {
        rtnetlink::Error::NetlinkError(message) => message.to_io(),
        other => io::Error::other(other),
    };
    ContainerRouteError::Rejected { action, source }
}
