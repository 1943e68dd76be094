//! Requests that pass the proxy more than once.

use tokio::net::TcpStream;

use crate::support::*;

#[tokio::test]
async fn a_route_that_leads_to_itself_is_answered_with_508() {
    let running = start_with(Vec::new(), |it| it.limits.max_connections = 12).await;
    running.proxy.set_routes(vec![route("shop.test", &[running.http])]);
    running.ask(get("shop.test", "/")).await.assert(508, "leads back");
}

#[tokio::test]
async fn a_backend_may_pass_a_request_on_to_another_route() {
    let (listener, gateway) = listen().await;
    let routes = vec![route("shop.test", &[gateway]), route("api.test", &[echo("api").await])];
    let running = start(routes).await;
    let proxy = running.http;
    serve(listener, move |request, _| async move {
        let next = get("api.test", "/").header("cdn-loop", &request.headers()["cdn-loop"]);
        let response = send_http1(TcpStream::connect(proxy).await.unwrap(), next, full("")).await;
        response.map(|_| full(""))
    });
    let answer = running.ask(get("shop.test", "/").header("cdn-loop", "cdn.test; hops=1")).await;
    assert_eq!(answer.header("seen-cdn-loop"), "cdn.test; hops=1, smr, smr");
    // nginx compresses no response to a request with this header.
    assert_eq!(answer.header("seen-via"), "");
}
