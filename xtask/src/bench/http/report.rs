//! The tables of the `http` benchmark: a row for each proxy, and a column for each load.

use super::{Kind, Proxy, load::LOADS};
use crate::bench::stats::{Spread, table};

/// The result of one round.
pub(super) struct Sample {
    pub(super) cpu_micros: f64,
    pub(super) rate: f64,
    pub(super) p99_millis: f64,
}

/// The samples of one load, by proxy and round. The first proxy is `smr`.
type Column = Vec<Vec<Sample>>;

const RATIOS: [(Kind, &str); 3] = [
    (Kind::Before, "ratio to before"),
    (Kind::InC, "ratio to HAProxy or nginx"),
    (Kind::InGo, "ratio to Traefik or Caddy"),
];

pub(super) fn print(proxies: &[Proxy], columns: &[Column]) {
    let print = |title, digits: usize, figure: fn(&Sample) -> f64, better: fn(f64, f64) -> f64| {
        let row = |name: &str, cell: &dyn Fn(&Column) -> String| -> Vec<String> {
            [name.to_owned()].into_iter().chain(columns.iter().map(cell)).collect()
        };
        let mut rows = Vec::new();
        for (index, proxy) in proxies.iter().enumerate() {
            rows.push(row(&proxy.name, &|column| {
                format!("{:.digits$}", Spread::of(column[index].iter().map(figure)))
            }));
        }
        for (kind, name) in
            RATIOS.into_iter().filter(|it| proxies.iter().any(|proxy| proxy.kind == it.0))
        {
            // The machine's speed drifts, so each round has its own ratio.
            rows.push(row(name, &|column| {
                let ratios = column[0].iter().enumerate().filter_map(|(round, ours)| {
                    let peers = proxies.iter().zip(column).filter(|it| it.0.kind == kind);
                    Some(figure(ours) / peers.map(|it| figure(&it.1[round])).reduce(better)?)
                });
                Spread::of(ratios).to_string()
            }));
        }
        let header: Vec<_> = [title].into_iter().chain(LOADS.map(|it| it.name)).collect();
        table(&header, &rows);
    };
    print("CPU time per request, µs", 0, |it| it.cpu_micros, f64::min);
    print("Requests per second", 0, |it| it.rate, f64::max);
    print("p99 latency, ms", 1, |it| it.p99_millis, f64::min);
}
