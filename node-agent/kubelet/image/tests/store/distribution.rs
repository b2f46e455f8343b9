//! Pulls from Debian's `docker-registry`, which `make tools` brings.

use std::fs::{self, File};
use std::process::{Child, Command};

use litek8s_image::Digest;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};

use crate::archives::*;
use crate::node::{Node, content, credential, eventually, run};

/// `user:secret`, by bcrypt.
const HTPASSWD: &str = "user:$2b$04$Mtr6DV2e8xIvs4OF1zj8f..EImOFSv60rn4RFlnUkRuxd9UPkD6i2\n";
const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const DOCKER_LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";

struct Distribution {
    process: Child,
    host: String,
}

impl Distribution {
    /// `config` is completed by an address and the storage, which all registries of one node share.
    async fn start(node: &Node, mut config: Value) -> Self {
        config["version"] = json!("0.1");
        config["storage"] = json!({"filesystem": {"rootdirectory": node.path("storage")}});
        config["http"]["addr"] = json!("127.0.0.1:0");
        let (file, log) = (node.path("registry.yaml"), node.path("registry.log"));
        fs::write(&file, config.to_string()).unwrap();
        let output = File::create(&log).unwrap();
        let mut command =
            Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../.tools/bin/docker-registry"));
        command.arg("serve").arg(file).env_clear().stdout(output.try_clone().unwrap()).stderr(output);
        let process = command.spawn().expect("docker-registry: run `scripts/tools.sh test`");
        let mut registry = Self { process, host: String::new() };
        let address = || {
            let log = fs::read_to_string(&log).unwrap();
            Some(log.split_once("listening on ")?.1.split_once(['"', ','])?.0.to_owned())
        };
        eventually("docker-registry listens", || address().is_some()).await;
        registry.host = address().unwrap();
        registry
    }

    fn client() -> reqwest::Client {
        reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap()
    }

    async fn push_blobs(&self, image: &Parts) {
        for blob in image.blobs.iter().cloned().chain([image.config_blob()]) {
            let upload = Self::client()
                .post(format!("http://{}/v2/app/blobs/uploads/", self.host))
                .send()
                .await
                .unwrap();
            let url =
                format!("{}&digest={}", upload.headers()["location"].to_str().unwrap(), Digest::of(&blob));
            assert_eq!(Self::client().put(url).body(blob).send().await.unwrap().status(), 201);
        }
    }

    async fn push_manifest(&self, tag: &str, manifest: &Value) {
        let request = Self::client().put(format!("http://{}/v2/app/manifests/{tag}", self.host));
        let request = request.header("content-type", manifest["mediaType"].as_str().unwrap());
        let response = request.body(manifest.to_string()).send().await.unwrap();
        assert_eq!(response.status(), 201, "{:?}", response.text().await);
    }
}

impl Drop for Distribution {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

#[tokio::test]
async fn indexes_and_manifests_of_oci_and_docker_are_pulled() {
    let node = Node::new();
    let registry = Distribution::start(&node, json!({})).await;
    node.use_mirrors(&[&format!("http://{}", registry.host)]);
    for (tag, index_type, manifest_type) in
        [("oci", OCI_INDEX, OCI_MANIFEST), ("docker", DOCKER_LIST, DOCKER_MANIFEST)]
    {
        let mut entries = Vec::new();
        for architecture in ["s390x", ARCHITECTURE] {
            let layers =
                [tar().file(tag, noise(1, 300_000)), tar().file("content", format!("{tag} {architecture}"))];
            let image = Parts::new(layers, if tag == "oci" { zstd } else { gzip });
            let mut manifest = image.manifest();
            manifest["mediaType"] = json!(manifest_type);
            registry.push_blobs(&image).await;
            registry.push_manifest(&format!("{tag}-{architecture}"), &manifest).await;
            let mut entry = descriptor(manifest_type, manifest.to_string().as_bytes());
            entry["platform"] = json!({"os": "linux", "architecture": architecture});
            entries.push(entry);
        }
        let index = json!({"schemaVersion": 2, "mediaType": index_type, "manifests": entries});
        registry.push_manifest(tag, &index).await;

        let by_digest = format!("r.test/app@{}", Digest::of(index.to_string().as_bytes()));
        let image = node.pull(&format!("r.test/app:{tag}")).await.unwrap();
        assert_eq!(
            (content(&image), image.image_id()),
            (format!("{tag} {ARCHITECTURE}").into(), by_digest.as_str())
        );
        for name in [by_digest, format!("r.test/app:{tag}"), format!("r.test/app:{tag}-{ARCHITECTURE}")] {
            assert_eq!(node.pull(&name).await.unwrap().id, image.id);
        }
    }
    assert!(
        node.pull("r.test/app:absent")
            .await
            .unwrap_err()
            .to_string()
            .contains("404 Not Found (manifest unknown)")
    );
}

#[tokio::test]
async fn a_registry_may_ask_for_its_own_authority_a_client_certificate_and_a_password() {
    let node = Node::new();
    let image = Parts::holding("private");
    let open = Distribution::start(&node, json!({})).await;
    open.push_blobs(&image).await;
    open.push_manifest("1", &image.manifest()).await;
    drop(open);

    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "authority");
    let authority = CertifiedIssuer::self_signed(
        authority,
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    )
    .unwrap();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let leaf = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &authority).unwrap();
    let files = [
        ("ca", authority.pem()),
        ("cert", leaf.pem()),
        ("key", key.serialize_pem()),
        ("users", HTPASSWD.into()),
    ];
    let [ca, cert, key, users] = files.map(|(name, text)| {
        fs::write(node.path(name), text).unwrap();
        node.path(name)
    });
    let config = json!({
        "http": {"tls": {"certificate": cert, "key": key, "clientcas": [ca]}},
        "auth": {"htpasswd": {"realm": "test", "path": users}},
    });
    let registry = Distribution::start(&node, config).await;
    let (host, name) = (registry.host.as_str(), format!("{}/app:1", registry.host));
    // With the scheme, it is verified also on loopback.
    let mirrors = json!({host: {"endpoint": [format!("https://{host}")]}});
    let configure =
        |config: Value| node.configure(&json!({"mirrors": mirrors, "configs": {host: config}}).to_string());
    let secret = credential(host, "secret", "s");

    let tls = json!({"ca_file": ca, "cert_file": cert, "key_file": key});
    for (tls, credentials, expected) in [
        (json!({}), &secret[..], "set its CA certificate as ca_file"),
        (json!({"ca_file": ca}), &secret, "the connection to 127.0.0.1 failed"),
        (json!({"ca_file": users}), &secret, "contains no certificate"),
        (json!({"ca_file": ca, "cert_file": cert}), &secret, "must be given together"),
        (tls.clone(), &[], "401 Unauthorized (authentication required)"),
    ] {
        configure(json!({"tls": tls}));
        let error = node.pull_as(&name, credentials).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
    assert_eq!(content(&node.pull_as(&name, &secret).await.unwrap()), b"private");

    let tls = json!({"insecure_skip_verify": true, "cert_file": cert, "key_file": key});
    configure(json!({"tls": tls, "auth": {"username": "user", "password": "secret"}}));
    assert_eq!(content(&node.pull(&name).await.unwrap()), b"private");
}

#[tokio::test]
async fn certificates_as_openssl_makes_them_are_verified() {
    let node = Node::new();
    let script = r#"cd "$0"
        new="openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        for name in own twin; do $new -x509 -subj /CN=own -addext subjectAltName=IP:127.0.0.1 -keyout $name.key -out $name; done
        $new -x509 -subj /CN=misnamed -addext subjectAltName=IP:127.0.0.2 -keyout misnamed.key -out misnamed
        $new -x509 -subj /CN=signed -addext subjectAltName=IP:127.0.0.1 -CA own -CAkey own.key -keyout signed.key -out signed
        faketime 2020-01-01 $new -x509 -subj /CN=expired -addext subjectAltName=IP:127.0.0.1 -keyout expired.key -out expired
        $new -subj /CN=client -keyout client.key | openssl x509 -req -CA own -CAkey own.key -out client"#;
    run("sh", &["-ec", script, node.path("").to_str().unwrap()]);
    // The registry is empty, so this answer shows a handshake.
    let connected = "manifest unknown";
    for (server, trusted, expected) in [
        ("own", "own", connected),
        ("signed", "own", connected),
        ("signed", "signed", connected),
        ("own", "twin", "set its CA certificate"),
        ("signed", "twin", "set its CA certificate"),
        ("misnamed", "misnamed", "not valid for name"),
        ("expired", "expired", "certificate expired"),
    ] {
        let tls = json!({"certificate": node.path(server), "key": node.path(&format!("{server}.key")), "clientcas": [node.path("own")]});
        let registry = Distribution::start(&node, json!({"http": {"tls": tls}})).await;
        let tls = json!({"ca_file": node.path(trusted), "cert_file": node.path("client"), "key_file": node.path("client.key")});
        node.configure(&json!({"configs": {"*": {"tls": tls}}}).to_string());
        let error = node.pull(&format!("{}/app:1", registry.host)).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{server} with {trusted}: {error}");
    }
}
