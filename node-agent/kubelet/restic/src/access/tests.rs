//! What restic is given, without running it.

use std::process::Command;

use super::*;

fn access(location: &str, key: &str, route: &Route) -> Access {
    let secret =
        [(PASSWORD, "x"), (REST_USERNAME, "me"), (REST_PASSWORD, "a b@c/"), (S3_KEY_ID, "id"), (S3_KEY, key)];
    Access::new(&Repository::new(location, None, secret).unwrap(), route).unwrap()
}

fn variable(access: &Access, name: &str) -> Option<String> {
    let mut command = Command::new("restic");
    access.apply(&mut command);
    assert_eq!(command.get_args().count(), 0);
    command.get_envs().find(|(key, _)| *key == name)?.1?.to_str().map(str::to_owned)
}

#[test]
fn the_password_of_a_rest_server_is_in_no_argument_or_message() {
    let access = access("rest:https://nas.example/", "key", &Route::Direct);
    let url = variable(&access, REPOSITORY).unwrap();
    assert_eq!(url, "rest:https://me:a%20b%40c%2F@nas.example/");
    assert_eq!(access.redact(&url), "rest:https://me:***@nas.example/");
}

#[test]
fn a_server_on_the_loopback_of_another_node_is_at_the_local_port() {
    for (location, expected) in [
        ("rest:http://127.0.0.2:8000/home/", "rest:http://me:a%20b%40c%2F@127.0.0.1:9/home/"),
        ("s3:localhost/bucket", "s3:localhost:9/bucket"),
        ("s3:http://[::1]:9000/bucket", "s3:http://127.0.0.1:9/bucket"),
    ] {
        let access = access(location, "key", &Route::Port(([127, 0, 0, 1], 9).into()));
        assert_eq!(variable(&access, REPOSITORY).unwrap(), expected);
    }
}

#[test]
fn a_copy_uses_the_proxy_only_for_the_repository_that_needs_it() {
    let proxy = Route::Proxy(([127, 0, 0, 1], 9).into());
    let (nas, cloud) =
        (access("rest:http://nas/", "unused", &proxy), access("s3:s3.example/b", "key", &Route::Direct));
    for both in [nas.with_source(&cloud).unwrap(), cloud.with_source(&nas).unwrap()] {
        let values = ["HTTP_PROXY", "NO_PROXY", S3_KEY].map(|name| variable(&both, name).unwrap());
        assert_eq!(values, ["socks5://127.0.0.1:9", "s3.example:443", "key"]);
    }
    let reason = |one: &Access, other: &Access| one.with_source(other).err().map(|failure| failure.reason);
    assert_eq!(reason(&nas, &nas), Some(Reason::Unreachable));
    assert_eq!(reason(&cloud, &access("s3:nas/b", "other", &Route::Direct)), Some(Reason::InvalidConfig));
    assert_eq!(reason(&cloud, &access("s3:nas/b", "key", &Route::Direct)), None);
}
