//! Logs and exec of a pod on a node with an upstream kubelet, which the server dials. The kubelet is a TLS server on
//! loopback that demands a client certificate of the cluster's CA.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use litek8s_daemon::pki::{der_of_pem, inspect_der};
use rustls::server::WebPkiClientVerifier;
use rustls_pki_types::PrivateKeyDer;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::client::Running;

const POD: &str = "/api/v1/namespaces/default/pods/web";
const USER: &str = "system:litek8s:kubelet-client";

async fn kubelet(listener: TcpListener, ca: String) {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(der_of_pem(&ca).unwrap().into()).unwrap();
    let clients =
        WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build().unwrap();
    let own = rcgen::generate_simple_self_signed(vec!["k1".to_owned()]).unwrap();
    let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
    let config =
        rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config =
        config.with_client_cert_verifier(clients).with_single_cert(vec![own.cert.der().clone()], key);
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
    while let Ok((stream, _)) = listener.accept().await {
        let stream = acceptor.accept(stream).await.unwrap();
        let user = inspect_der(&stream.get_ref().1.peer_certificates().unwrap()[0]).unwrap().common_name;
        let service =
            service_fn(move |request| std::future::ready(Ok::<_, Infallible>(answer(&user, request))));
        let connection =
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        tokio::spawn(connection.with_upgrades());
    }
}

/// Tells who asked for what: in the body, or on the upgraded connection.
fn answer(user: &str, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let told = format!("{user} {}", request.uri());
    let Some(protocol) = request.headers().get(header::UPGRADE).cloned() else {
        let code = if told.contains("previous") { StatusCode::BAD_REQUEST } else { StatusCode::OK };
        return Response::builder().status(code).body(told.into()).unwrap();
    };
    tokio::spawn(async move {
        let mut upgraded = TokioIo::new(hyper::upgrade::on(request).await.unwrap());
        upgraded.write_all(told.as_bytes()).await.unwrap();
        upgraded.shutdown().await.unwrap();
    });
    let switching = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS);
    switching
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, protocol)
        .body(Full::default())
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_and_exec_reach_a_kubelet_as_a_user_that_may_use_only_its_api() {
    let server = Running::start().await;
    let admin = server.admin(false).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = json!({"metadata": {"name": "k1"}, "status": {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": listener.local_addr().unwrap().port()}},
    }});
    tokio::spawn(kubelet(listener, server.ca()));
    assert_eq!(admin.post("/api/v1/nodes", &node).await.code, StatusCode::CREATED);
    let pod = json!({"metadata": {"name": "web"}, "spec": {"nodeName": "k1", "containers": [{"name": "c", "image": "i"}]}});
    assert_eq!(admin.post("/api/v1/namespaces/default/pods", &pod).await.code, StatusCode::CREATED);

    let log = admin.get(&format!("{POD}/log?tailLines=1")).await;
    assert_eq!(log.text(), format!("{USER} /containerLogs/default/web/c?tailLines=1"));
    let refused = admin.get(&format!("{POD}/log?previous=true")).await.json();
    assert_eq!(refused["reason"], "BadRequest");
    assert_eq!(admin.get("/api/v1/nodes/k1/proxy/pods").await.json()["message"], "address not allowed");

    let client =
        server.admin(false).await.with_header("connection", "Upgrade").with_header("upgrade", "SPDY/3.1");
    let response = client.open(&format!("{POD}/exec?stdout=true&command=ls")).await;
    assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
    let mut told = String::new();
    TokioIo::new(hyper::upgrade::on(response).await.unwrap()).read_to_string(&mut told).await.unwrap();
    assert_eq!(told, format!("{USER} /exec/default/web/c?output=1&command=ls"));

    for (resource, subresource, allowed) in [("nodes", "proxy", true), ("secrets", "", false)] {
        let wanted = json!({"verb": "create", "resource": resource, "subresource": subresource});
        let review = json!({"spec": {"user": USER, "resourceAttributes": wanted}});
        let review = admin.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", &review).await.json();
        assert_eq!(review["status"]["allowed"], allowed, "{resource}");
    }
    server.stop().await;
}
