//! The tables of the `http` benchmark: a row for each proxy, and a column for each load.

use smr_integration::figures::{Summary, Target, table};

use super::{
    Kind, Proxy,
    load::{LOADS, Load},
};

/// The result of one round.
pub(super) struct Sample {
    pub(super) cpu_micros: f64,
    pub(super) rate: f64,
    pub(super) p99_millis: f64,
}

/// The samples of one load, by proxy and round. The first proxy is `smr`.
type Column = Vec<Vec<Sample>>;

const RATIOS: [(Kind, &str); 3] = [
    (Kind::Before, "to before"),
    (Kind::InC, "to HAProxy or nginx"),
    (Kind::InGo, "to Traefik or Caddy"),
];

pub(super) fn print(proxies: &[Proxy], columns: &[Column]) {
    let print = |[title, short]: [&str; 2],
                 digits: usize,
                 figure: fn(&Sample) -> f64,
                 better: fn(f64, f64) -> f64,
                 targets: &[(Kind, Target)]| {
        let row = |name: &str, cell: &dyn Fn((&Column, &Load)) -> String| -> Vec<String> {
            [name.to_owned()].into_iter().chain(columns.iter().zip(&LOADS).map(cell)).collect()
        };
        let mut rows = Vec::new();
        for (index, proxy) in proxies.iter().enumerate() {
            rows.push(row(&proxy.name, &|(column, _)| {
                format!("{:.digits$}", Summary::from_results(column[index].iter().map(figure)))
            }));
        }
        for (kind, name) in
            RATIOS.into_iter().filter(|it| proxies.iter().any(|proxy| proxy.kind == it.0))
        {
            // The machine's speed drifts, so each round has its own ratio.
            rows.push(row(&format!("{short}, {name}"), &|(column, load)| {
                let ratios = column[0].iter().enumerate().filter_map(|(round, ours)| {
                    let peers = proxies.iter().zip(column).filter(|it| it.0.kind == kind);
                    Some(figure(ours) / peers.map(|it| figure(&it.1[round])).reduce(better)?)
                });
                let ratio = Summary::from_results(ratios);
                let target = targets.iter().find(|it| it.0 == kind && load.is_small());
                format!("{ratio}{}", target.map_or(Target::None, |it| it.1).verdict(ratio.median))
            }));
        }
        let header: Vec<_> = [title].into_iter().chain(LOADS.map(|it| it.name)).collect();
        table(&header, &rows);
    };
    let cpu_targets = [(Kind::InC, Target::AtMost(1.0)), (Kind::InGo, Target::AtMost(0.5))];
    print(["CPU time per request, µs", "CPU"], 0, |it| it.cpu_micros, f64::min, &cpu_targets);
    print(
        ["Requests per second", "rate"],
        0,
        |it| it.rate,
        f64::max,
        &[(Kind::InGo, Target::AtLeast(1.5))],
    );
    print(["p99 latency, ms", "p99"], 1, |it| it.p99_millis, f64::min, &[]);
}
