//! Single sign-on and maintenance.

use std::{path::Path, process::Command};

use anyhow::{Result, ensure};
use smr_integration::{Cluster, CondaPackage, Lab, Node, Rig, browser::Browser};

use super::{curl, guide_block, wait_for_text};

const OVERRIDES: &str = "name: shop
services:
  auth: {image: oauth2-proxy, depends_on: [id]}
  admin: {image: 'smr-examples/nginx:1', volumes: ['./admin.conf:/etc/nginx/conf.d/default.conf:ro']}
  id: {image: 'smr-examples/nginx:1', volumes: ['./id.conf:/etc/nginx/conf.d/default.conf:ro'], x-routes: [id.test]}
";

const ADMIN: &str = "server { listen 80; underscores_in_headers on; default_type text/html;
    return 200 '$request_uri for [$http_x_auth_request_email]'; }";

const VARIABLES: &str = "OAUTH2_PROXY_OIDC_ISSUER_URL=http://id\nOAUTH2_PROXY_CLIENT_ID=shop\nOAUTH2_PROXY_CLIENT_SECRET=test
OAUTH2_PROXY_COOKIE_SECRET=0123456789abcdef0123456789abcdef\n";

/// Writes an OpenID provider with one user and one signed token, as a configuration of nginx.
const PROVIDER: &str = r#"
encode() { basenc --base64url -w0 | tr -d =; }
openssl genrsa -out key 2048
modulus=$(openssl rsa -in key -noout -modulus | cut -d= -f2 | basenc --base16 -d | encode)
token=$(echo '{"alg":"RS256"}' | encode).$(echo '{"iss":"http://id","aud":"shop","sub":"1","email":"staff@example.test","exp":9000000000}' | encode)
token=$token.$(printf %s "$token" | openssl dgst -sha256 -sign key | encode)
cat >id.conf <<END
server { listen 80; default_type application/json;
  location /.well-known { return 200 '{"issuer":"http://id","authorization_endpoint":"https://id.test/login",
    "token_endpoint":"http://id/token","jwks_uri":"http://id/keys"}'; }
  location /login { default_type text/html;
    return 200 '<a href="https://auth.example.test/oauth2/callback?code=1&state=\$arg_state">Log in</a>'; }
  location /token { return 200 '{"access_token":"1","token_type":"Bearer","expires_in":3600,"id_token":"$token"}'; }
  location /keys { return 200 '{"keys":[{"kty":"RSA","e":"AQAB","n":"$modulus"}]}'; }
}
END
"#;

fn shell(dir: &Path, script: &str) -> Result<()> {
    ensure!(Command::new("sh").args(["-ec", script]).current_dir(dir).status()?.success());
    Ok(())
}

#[test]
fn a_browser_logs_in_as_in_the_guide_through_a_manager_and_an_edge_worker() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, "")?;
    crate::workers::join(&mut cluster, 1)?;
    let node = &cluster[1];
    node.ok(&["node", "label", "n2", "io.smr.edge=true"])?;
    node.ok(&["node", "cordon", "n2"])?;
    let program = CondaPackage::OAUTH2_PROXY.program()?.display().to_string();
    shell(
        node.dir(),
        &format!("{PROVIDER}tar -chf image.tar '{program}' /lib64/ld-linux-x86-64.so.2"),
    )?;
    rig[1].docker().import(
        "oauth2-proxy",
        &node.dir().join("image.tar"),
        &[format!("ENTRYPOINT [\"{program}\"]")],
    )?;
    rig[1].image("nginx")?;
    node.file("admin.conf", ADMIN)?;
    node.file("oidc.env", VARIABLES)?;
    let guide = node.file(
        "compose.yaml",
        &guide_block("Require a login").replace("example.com", "example.test"),
    )?;
    node.ok(&["apply", &guide, &node.file("compose.test.yaml", OVERRIDES)?, "--wait"])?;
    assert!(node.ok(&["get", "routes"])?.contains("forwardAuth"));

    let get = |host| {
        curl(
            rig[1].namespace(),
            &rig,
            host,
            &["-ki", "-H", "X-Auth-Request-Email: forged", "https://admin.example.test"],
        )
    };
    for host in [1, 2] {
        wait_for_text("location: https://id.test/login", || get(host));
        let resolver = format!("--host-resolver-rules=MAP *.test {}", rig[host].address());
        let browser =
            Browser::start_with(&cluster[host], &[&resolver, "--ignore-certificate-errors"])?;
        browser.open("https://admin.example.test/orders?page=2")?;
        browser.click("a", "Log in")?;
        browser.wait_text("body", "/orders?page=2 for [staff@example.test]")?;
        let forged = "fetch('/', {headers: {'X-Auth-Request-Email': 'forged', X_Auth_Request_Email: 'forged'}}).then(it => it.text())";
        assert_eq!(browser.eval(forged)?, "/ for [staff@example.test]");
    }

    node.ok(&["stop", "shop/auth", "--message", "Back <soon>"])?;
    for host in [1, 2] {
        wait_for_text("Back &lt;soon&gt;", || {
            curl(rig[1].namespace(), &rig, host, &["-k", "https://auth.example.test"])
        });
        assert!(get(host).unwrap().starts_with("HTTP/2 503"));
    }
    wait_for_text("the auth server", || {
        node.ok(&["events", "--past"]).map_err(|it| it.to_string())
    });
    assert!(node.smrctl(&["status"])?.stdout.contains("has no ready replica"));
    node.ok(&["start", "shop/auth", "--wait"])?;
    wait_for_text("location: https://id.test/login", || get(2));
    Ok(())
}

#[test]
fn a_kept_guard_can_be_removed_and_maintenance_outlasts_a_failed_release() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    let expect = |text| {
        wait_for_text(text, || {
            lab.curl(&["--no-fail", "-i", "-H", "Host: a.test", "http://127.0.0.1/hosts"])
                .map_err(|it| it.to_string())
        })
    };
    let deploy = |command: &str, label: &str| {
        let file = node.file("stack.yaml", &format!("version: '3.8'\nservices:\n  web: {{image: busybox, command: '{command}', stop_signal: SIGKILL, deploy: {{labels: [\"io.smr.routes{label}\"]}}}}"))?;
        node.docker_ok(&["stack", "deploy", "--resolve-image=never", "-c", &file, "shop"])
    };
    let (serve, open) = ("httpd -f -h /etc", "={host: a.test, port: 80, tls: 'off'}");
    node.docker_ok(&["swarm", "init", "--advertise-addr", "172.17.0.1"])?;
    assert!(format!("{:?}", deploy(serve, ".allow=192.0.2.1")).contains("would protect nothing"));
    deploy(serve, open)?;
    expect("200 OK");
    deploy(serve, &open.replace('}', ", allow: [192.0.2.1]}"))?;
    node.docker_ok(&["service", "rollback", "shop_web"])?;
    node.docker_ok(&["service", "update", "--label-add", "a=b", "shop_web"])?;
    expect("403 Forbidden");
    deploy(serve, open)?;
    expect("200 OK");

    deploy("false", open)?;
    wait_for_text("rollout_paused", || node.ok(&["events", "--past"]).map_err(|it| it.to_string()));
    node.ok(&["stop", "shop/web", "--message", "Back soon"])?;
    assert!(
        node.ok(&["start", "shop/web"]).is_err_and(|it| it.to_string().contains("smrctl rollback"))
    );
    expect("Back soon");
    node.ok(&["rollback", "containers/shop/web"])?;
    node.ok(&["start", "shop/web", "--wait"])?;
    expect("200 OK");
    Ok(())
}

const WEAK_GUARDS: &str = "kind: containers
meta: {group: shop, name: web}
spec:
  image: busybox
  args: [sh, -c, 'mkdir /w; echo login >/w/index.html; echo \"<html>\" >/w/page.html; exec httpd -f -h /w']
  stopSignal: SIGKILL
  routes:
    - {host: auth.test, port: 80, tls: 'off', sticky: true}
    - {host: open.test, port: 80, tls: 'off', forwardAuth: {url: 'http://auth.test/'}}
    - {host: closed.test, port: 80, tls: 'off', forwardAuth: {url: 'http://auth.test/check'}}
";

#[test]
fn a_wait_names_an_auth_server_that_admits_strangers_and_fails_for_a_login_page() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;

    let output = node.smrctl(&["apply", &node.file("guards.yaml", WEAK_GUARDS)?, "--wait"])?;
    assert_eq!(output.code, 0, "{}", output.stderr);
    for warning in [
        "the auth server of http://open.test admits a request without credentials",
        "route `open.test` asks any replica of its auth server",
    ] {
        assert!(output.stderr.contains(warning), "{warning}: {}", output.stderr);
    }
    assert!(!output.stderr.contains("closed.test admits"), "{}", output.stderr);

    let login_page = WEAK_GUARDS.replace("/check", "/page.html");
    let output = node.smrctl(&["apply", &node.file("guards.yaml", &login_page)?, "--wait"])?;
    assert_eq!(output.code, 1, "{}", output.stderr);
    assert!(output.stderr.contains("http://closed.test serves nobody"), "{}", output.stderr);

    // No visitor has come yet.
    wait_for_text("not its login page", || {
        node.smrctl(&["status"]).map(|it| it.stdout).map_err(|it| it.to_string())
    });
    Ok(())
}
