//! Visitors who keep ordering, and what they have waited for and were promised.

use std::{
    collections::BTreeSet,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use smr_integration::{Rig, enter_network, in_network, pace, wait};

use crate::bench::hosts::LIMIT;

pub(super) const HOST_NAME: &str = "shop.test";

/// The pause after each attempt to order.
const PAUSE: Duration = Duration::from_millis(200);
/// How long an address may be silent before the next one is tried.
const CONNECT_LIMIT: Duration = Duration::from_millis(250);
/// How long a visitor waits for an answer before ordering again.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// An order that succeeds at once and within this time is no wait.
const PROMPT: Duration = Duration::from_secs(1);

/// One visitor for each server, who prefers that server's address.
pub(super) struct Visitors {
    /// The process that holds the network namespace of their machine.
    machine: u32,
    addresses: Vec<SocketAddr>,
    next_item: AtomicU64,
}

/// An acknowledged order.
struct Order {
    item: String,
    /// The time since the first attempt.
    time: Duration,
    has_failed_before: bool,
}

/// The orders of each visitor.
pub(super) struct Visits(Vec<Vec<Order>>);

impl Visitors {
    pub(super) fn new(machine: u32, rig: &Rig) -> Result<Self> {
        let addresses = rig.hosts().iter().map(|it| format!("{}:80", it.address()).parse());
        let addresses = addresses.collect::<Result<_, _>>()?;
        Ok(Self { machine, addresses, next_item: AtomicU64::new(0) })
    }

    /// Keeps ordering while `event` runs.
    pub(super) fn order_during(&self, event: impl FnOnce() -> Result<()>) -> Result<Visits> {
        let is_over = &AtomicBool::new(false);
        thread::scope(|scope| {
            let visit = |first| scope.spawn(move || self.keep_ordering(first, is_over));
            let visitors: Vec<_> = (0..self.addresses.len()).map(visit).collect();

            let outcome = event();
            is_over.store(true, Relaxed);
            outcome?;

            let orders =
                visitors.into_iter().map(|it| it.join().ok().context("a visitor panicked")?);
            Ok(Visits(orders.collect::<Result<_>>()?))
        })
    }

    /// Returns the shop's list of orders.
    pub(super) fn list_orders(&self) -> Result<String> {
        in_network(self.machine, || {
            wait("the list of orders", LIMIT, || {
                self.request(0, "GET", "", 200).map_err(|error| format!("{error:#}"))
            })
        })
    }

    fn keep_ordering(&self, first: usize, is_over: &AtomicBool) -> Result<Vec<Order>> {
        enter_network(self.machine);
        let mut orders = Vec::new();
        while !is_over.load(Relaxed) {
            orders.push(self.order(first)?);
            pace(PAUSE);
        }
        Ok(orders)
    }

    /// Orders until the shop acknowledges it. Each attempt has its own item, so that an earlier one
    /// that was stored cannot hide the loss of the last.
    fn order(&self, first: usize) -> Result<Order> {
        let (start, mut has_failed_before) = (Instant::now(), false);
        loop {
            let item = format!("item-{}", self.next_item.fetch_add(1, Relaxed));
            match self.request(first, "POST", &item, 201) {
                Ok(_) => return Ok(Order { item, time: start.elapsed(), has_failed_before }),
                Err(error) if start.elapsed() > LIMIT => {
                    return Err(error.context("the shop takes no orders"));
                }
                Err(_) => has_failed_before = true,
            }
            pace(PAUSE);
        }
    }

    /// Sends a request to the first address that accepts a connection, and returns the answer's body.
    fn request(&self, first: usize, method: &str, body: &str, status: u16) -> Result<String> {
        let mut addresses = self.addresses[first..].iter().chain(&self.addresses[..first]);
        let stream = addresses.find_map(|it| TcpStream::connect_timeout(it, CONNECT_LIMIT).ok());
        let mut stream = stream.context("no server accepts a connection")?;
        stream.set_read_timeout(Some(ANSWER_LIMIT))?;

        // With HTTP/1.0, the body ends with the connection.
        let head = format!("Host: {HOST_NAME}\r\nContent-Length: {}", body.len());
        stream.write_all(format!("{method} / HTTP/1.0\r\n{head}\r\n\r\n{body}").as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;

        ensure!(answer.split(' ').nth(1) == Some(&status.to_string()), "{answer}");
        Ok(answer.split_once("\r\n\r\n").context("the answer has no body")?.1.to_owned())
    }
}

impl Visits {
    pub(super) fn count(&self) -> usize {
        self.0.iter().map(Vec::len).sum()
    }

    pub(super) fn longest_wait(&self) -> Duration {
        self.0.iter().flatten().map(|it| it.time).max().unwrap_or_default()
    }

    /// Returns the sum of the waits of the visitor who waited most.
    pub(super) fn all_waits(&self) -> Duration {
        let is_wait = |it: &&Order| it.has_failed_before || it.time > PROMPT;
        let sum = |orders: &Vec<Order>| orders.iter().filter(is_wait).map(|it| it.time).sum();
        self.0.iter().map(sum).max().unwrap_or_default()
    }

    /// Counts the acknowledged orders that the shop's list lacks.
    pub(super) fn count_lost(&self, list: &str) -> usize {
        let stored: BTreeSet<&str> = list.split_whitespace().collect();
        self.0.iter().flatten().filter(|it| !stored.contains(it.item.as_str())).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(item: &str, millis: u64, has_failed_before: bool) -> Order {
        Order { item: item.to_owned(), time: Duration::from_millis(millis), has_failed_before }
    }

    #[test]
    fn the_cost_is_the_sum_of_one_visitors_slow_and_repeated_orders() {
        let often = vec![order("a", 900, false), order("b", 300, true), order("c", 2000, false)];
        let visits = Visits(vec![often, vec![order("d", 2100, true)]]);

        assert_eq!(visits.all_waits(), Duration::from_millis(2300));
        assert_eq!(visits.longest_wait(), Duration::from_millis(2100));
    }

    #[test]
    fn an_acknowledged_order_that_is_not_listed_is_lost() {
        let visits = Visits(vec![vec![order("item-1", 1, false), order("item-2", 1, false)]]);

        assert_eq!(visits.count_lost("1 item-1\n2 item-2\n3 item-3\n"), 0);
        assert_eq!(visits.count_lost("1 item-10\n2 item-2\n"), 1);
    }
}
