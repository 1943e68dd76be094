//! The addresses at which a client may reach its cluster, and the one that it uses.

use std::{
    fmt, mem,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{net::TcpStream, time::timeout};

use crate::Error;

/// How long a node has to accept a connection when another one could take its place.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Is told the URL that has failed, and the one that replaces it.
pub(crate) type OnSwitch = Box<dyn Fn(&str, &str) + Send + Sync>;

/// The URLs of a cluster's control API. A client stays with one until that accepts no connection,
/// or is no longer a manager.
pub(crate) struct Endpoints {
    urls: Vec<String>,
    current: AtomicUsize,
    /// For each URL, whether it has shown a certificate that is not a manager's.
    is_untrusted: Vec<AtomicBool>,
    on_switch: OnSwitch,
}

impl fmt::Debug for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.url())
    }
}

async fn accepts(url: &str) -> bool {
    let address = url.trim_start_matches("https://");
    matches!(timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}

impl Endpoints {
    pub(crate) fn new(url: &str, others: Vec<String>, on_switch: OnSwitch) -> Self {
        let urls = [url.to_owned()].into_iter().chain(others);
        let urls = urls.map(|url| url.trim_end_matches('/').to_owned()).collect::<Vec<_>>();
        let is_untrusted = urls.iter().map(|_| AtomicBool::new(false)).collect();
        Self { urls, current: AtomicUsize::new(0), is_untrusted, on_switch }
    }

    pub(crate) fn single(url: &str) -> Self {
        Self::new(url, Vec::new(), Box::new(|_, _| {}))
    }

    pub(crate) fn url(&self) -> &str {
        &self.urls[self.current.load(Relaxed)]
    }

    fn has_others(&self) -> bool {
        self.urls.len() > 1
    }

    /// Runs `connect` with the current URL, and with others if that is down or leads to no manager.
    pub(crate) async fn connect<'a, T, F: Future<Output = Result<T, Error>>>(
        &'a self,
        connect: impl Fn(&'a str) -> F,
    ) -> Result<T, Error> {
        let mut has_been_down = false;
        loop {
            let index = self.current.load(Relaxed);
            let url = &self.urls[index];
            let error = match connect(url).await {
                Ok(connected) => return Ok(connected),
                Err(error) => error,
            };

            let may_move = if error.is_untrusted_server() {
                self.is_untrusted[index].store(true, Relaxed);
                true
            } else {
                matches!(error, Error::Unreachable { .. })
                    && !mem::replace(&mut has_been_down, true)
            };
            if !may_move || !self.replace(url).await {
                return Err(error);
            }
        }
    }

    /// Replaces a URL that has failed. Returns whether the current one is another now.
    async fn replace(&self, failed: &str) -> bool {
        let before = self.current.load(Relaxed);
        if self.urls[before] != failed {
            return true;
        }

        let others = self
            .urls
            .iter()
            .enumerate()
            .filter(|(index, url)| *url != failed && !self.is_untrusted[*index].load(Relaxed));
        let mut probes: FuturesUnordered<_> =
            others.map(|(index, url)| async move { accepts(url).await.then_some(index) }).collect();

        while let Some(outcome) = probes.next().await {
            let Some(index) = outcome else { continue };
            // Requests that run side by side fail together.
            if self.current.compare_exchange(before, index, Relaxed, Relaxed).is_ok() {
                (self.on_switch)(failed, &self.urls[index]);
            }
            return true;
        }
        false
    }

    /// Moves on to a URL that accepts connections, for a caller that connects by itself.
    pub(crate) async fn settle(&self) {
        let url = self.url();
        if self.has_others() && !accepts(url).await {
            self.replace(url).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn another_node_is_used_only_once_the_current_one_is_down() {
        let [own, down, up] = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let urls = [&own, &down, &up].map(|it| format!("https://{}", it.local_addr().unwrap()));
        let endpoints = Endpoints::new(&urls[0], urls[1..].to_vec(), Box::new(|_, _| {}));
        drop(down);

        endpoints.settle().await;
        assert_eq!(endpoints.url(), urls[0]);

        drop(own);
        endpoints.settle().await;
        assert_eq!(endpoints.url(), urls[2]);

        drop(up);
        assert!(!endpoints.replace(&urls[2]).await);
    }
}
