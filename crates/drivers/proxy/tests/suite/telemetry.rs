//! Metrics and the access log.

use std::{io, sync::Arc};

use metrics_exporter_prometheus::PrometheusBuilder;
use smr_proxy::{ACCESS_LOG_TARGET, AccessLog};
use tokio::sync::watch;
use tracing_subscriber::{Layer as _, filter::Targets, layer::SubscriberExt as _};

use crate::support::*;

#[tokio::test]
async fn clients_cannot_choose_metric_labels() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _installed = metrics::set_default_local_recorder(&recorder);
    let running = start(vec![route("*.shop.test", &[echo("web").await])]).await;
    let mut sender = running.http2().await;
    for host in ["a.shop.test", "b.shop.test", "unknown.test"] {
        ask_http2(&mut sender, http::Request::get(format!("http://{host}/"))).await;
    }
    let text = recorder.handle().render();
    for line in [
        r#"smr_http_requests_total{host="*.shop.test",code="200"} 2"#,
        r#"smr_http_requests_total{host="",code="404"} 1"#,
        r#"smr_http_request_duration_seconds_count{host="*.shop.test"} 2"#,
        "smr_http_open_connections 1",
    ] {
        assert!(text.lines().any(|it| it == line), "no `{line}` in {text}");
    }
    running.shutdown.cancel();
    soon(running.task).await.unwrap();
    assert!(recorder.handle().render().contains("smr_http_open_connections 0"));
}

struct Log(watch::Sender<String>);

impl io::Write for &Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send_modify(|text| text.push_str(&String::from_utf8_lossy(bytes)));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn the_access_log_names_the_replica_and_omits_the_query() {
    let (sender, mut log) = watch::channel(String::new());
    let layer = tracing_subscriber::fmt::layer()
        .with_writer(Arc::new(Log(sender)))
        .with_filter(Targets::new().with_target(ACCESS_LOG_TARGET, tracing::Level::INFO));
    let _installed = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
    let backend = echo("web").await;
    for format in [AccessLog::Off, AccessLog::Text, AccessLog::Json] {
        let running =
            start_with(vec![route("shop.test", &[backend])], |it| it.access_log = format).await;
        answer(running.send(get("shop.test", "/cart?token=secret").method("PUT"), full("abc")))
            .await;
    }
    let text = soon(log.wait_for(|text| text.ends_with("}\n"))).await.unwrap().clone();
    let [line, json] = text.lines().collect::<Vec<_>>()[..] else { panic!("{text}") };
    assert!(line.contains(r#"127.0.0.1 "PUT shop.test/cart HTTP/1.1" 200 3 "#), "{line}");
    assert!(line.ends_with(&format!("containers/shop/web web-{backend}")), "{line}");
    let json: serde_json::Value = serde_json::from_str(&json[json.find('{').unwrap()..]).unwrap();
    assert_eq!((&json["path"], &json["status"]), (&"/cart".into(), &200.into()));
    assert!(!text.contains("secret"));
}
